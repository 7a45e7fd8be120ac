#!/bin/sh
# Installs or upgrades skep on this machine, and starts it. Running containers are not touched.
#
# usage: sudo deploy/install.sh [PACKAGE.deb | FOLDER]
# FOLDER has the program `skep`, or else `skep-agent` (default: target/release).
# Installs Docker Engine with apt if it is missing.
set -eu
PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin
export PATH DEBIAN_FRONTEND=noninteractive
here=$(dirname "$0")

main() {
	source=${1:-$here/../target/release}
	case $source in -*) sed -n '2,6s/^# \{0,1\}//p' "$0" && exit 2 ;; esac
	[ -e "$source" ] || die "$source does not exist: name a package, or run cargo build --release -p skep -p agent"
	[ "$(id -u)" = 0 ] || die "this needs root: sudo $0 $*"
	[ -d /run/systemd/system ] || die "systemd does not run here: start \`skep daemon\` yourself"
	check_units
	install_engine
	if [ -d "$source" ]; then install_program; else install_package; fi
	wait_for_daemon
	if [ -e /var/lib/skep/member.json ]; then
		echo "$("$program" --version) runs. Next, on a manager: skep status"
	elif [ "$program" = skep ]; then
		echo "$(skep --version) runs. To create a cluster: sudo skep init"
	else
		echo "$("$program" --version) runs. To join: sudo skep-agent join --token TOKEN MANAGER"
	fi
}

die() {
	echo "deploy/install.sh: $1" >&2
	exit 1
}

# The units are replaced, so options in them would be lost.
check_units() {
	usual='=$|=/usr/local/bin/(skep daemon|skep-agent run)( .SKEP_OPTIONS)?$'
	if grep -hs ^ExecStart= /etc/systemd/system/skep*.service | grep -vE "$usual" ||
		grep -hs ^ExecStart= /etc/systemd/system/skep*.service.d/*.conf; then
		die "move the options of this line to SKEP_OPTIONS in /etc/skep/skep.env, and remove them here"
	fi
}

# A machine runs either skep or skep-agent.
disable_other_program() {
	other=skep
	[ "$program" != skep ] || other=skep-agent
	if systemctl is-enabled --quiet "$other" 2>/dev/null; then
		systemctl stop "$other"
		systemctl disable --quiet "$other"
	fi
}

install_engine() {
	if command -v dockerd >/dev/null || [ -S /var/run/docker.sock ]; then return; fi
	command -v apt-get >/dev/null || die "install Docker Engine first"
	echo "Installing Docker Engine"
	apt-get update -qq
	apt-get install -y -qq docker.io >/dev/null
}

install_package() {
	program=$(dpkg-deb --field "$source" Package)
	disable_other_program
	dpkg --force-confold --install "$source" >/dev/null
	# An earlier installation from a folder would take precedence.
	unit=/etc/systemd/system/$program.service
	if grep -qs '^ExecStart=/usr/local/bin/' "$unit"; then
		echo "Removing /usr/local/bin/$program and $unit, which the package replaces"
		systemctl disable --quiet "$program"
		rm -f "$unit" "/usr/local/bin/$program"
		systemctl daemon-reload
		systemctl enable --quiet "$program"
		systemctl restart "$program"
	fi
	systemctl start "$program"
}

install_program() {
	program=skep
	[ -f "$source/skep" ] || program=skep-agent
	"$source/$program" --version >/dev/null || die "$source has no skep that runs on this machine"
	disable_other_program
	# A running program cannot be overwritten.
	install -m 755 "$source/$program" "/usr/local/bin/$program.new"
	mv "/usr/local/bin/$program.new" "/usr/local/bin/$program"
	install -m 644 "$here/systemd/$program.service" /etc/systemd/system
	[ -e /etc/skep/skep.env ] || install -D -m 644 "$here/systemd/skep.env" /etc/skep/skep.env
	getent group skep >/dev/null || groupadd --system skep
	systemctl daemon-reload
	systemctl enable --quiet "$program"
	systemctl restart "$program"
}

wait_for_daemon() {
	tries=300
	until [ -S /run/skep/skep.sock ] && systemctl is-active --quiet "$program"; do
		tries=$((tries - 1))
		[ "$tries" -gt 0 ] || die "$program does not start: see journalctl -u $program"
		sleep 0.1
	done
}

main "$@"
