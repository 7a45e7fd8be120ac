#!/bin/sh
# Installs or upgrades skep on this machine, and starts it. Running containers are not touched.
#
# Users pipe this script into a shell, and `skep add` and `skep upgrade` send it to other machines.
# The braces around it make the shell read all of it first, so half a download does nothing.
{
set -eu
PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin
export PATH DEBIAN_FRONTEND=noninteractive LC_ALL=C

# `deploy/release` fills in where the release is published, and the public key that has signed it.
address=''
public_key=''

glibc_min=2.34
start_seconds_max=120
lock_seconds_max=600

usage() {
	cat <<-END
		usage: sudo sh install.sh [OPTION]... [PACKAGE.deb | FOLDER]

		Installs skep, and Docker Engine if it is missing. Downloads the newest release and verifies
		its signature, unless you name a package, or a folder with the program.

		  --agent             skep-agent instead of skep: only a worker, for the smallest boards
		  --client            only the command line, to manage a cluster from this machine
		  --archive           the plain program, even if this machine has apt
		  --version VERSION   fail unless the release has this version
		  --no-advice         do not print the next command
		  --check             change nothing, and print the name of the file to download
	END
}

main() {
	read_arguments "$@"
	check_machine

	# /tmp may be in memory, or not allow programs.
	work=$(mktemp -d -p /var/tmp)
	trap 'rm -rf "$work"' EXIT
	trap 'exit 1' HUP INT PIPE TERM

	if [ "$only_check" = yes ]; then
		find_in_release
		echo "$file"
		return
	fi

	[ "$(id -u)" = 0 ] || die "this needs root: run it with sudo"
	[ "$goal" = client ] || check_systemd
	if [ -z "$source" ]; then
		find_in_release
		check_not_older
		download
	fi
	identify_program
	check_role

	if [ "$goal" = client ]; then
		install_program
		echo "$(skep --version) is installed. Next: skep context create home ssh://USER@MANAGER"
		return
	fi

	install_engine
	if [ -d "$source" ]; then
		install_program
		install_unit
	else
		install_package
	fi
	wait_for_daemon
	[ "$advice" = no ] || print_next_command
}

read_arguments() {
	goal=node
	only_check=no
	advice=yes
	program=skep
	format=deb
	wanted_version=
	source=
	command -v apt-get >/dev/null || format=tar.gz

	while [ $# -gt 0 ]; do
		case $1 in
		--agent) program=skep-agent ;;
		--client) goal=client format=tar.gz ;;
		--archive) format=tar.gz ;;
		--no-advice) advice=no ;;
		--check) only_check=yes ;;
		--version)
			wanted_version=${2:?--version needs a value}
			shift
			;;
		-h | --help) usage && exit ;;
		-*) usage >&2 && exit 2 ;;
		*) source=$1 ;;
		esac
		shift
	done

	[ -z "$source" ] || [ -e "$source" ] || die "$source does not exist"
}

die() {
	echo "install.sh: $1" >&2
	exit 1
}

# Hides the output of a command, unless it fails. Repeats it while apt or dpkg is locked.
quietly() {
	waited=0
	until "$@" >"$work/log" 2>&1; do
		if ! is_locked_out || [ "$waited" -ge "$lock_seconds_max" ]; then
			tail -n 20 "$work/log" >&2
			return 1
		fi

		[ "$waited" -gt 0 ] || echo "Waiting until another program has finished with apt or dpkg"
		sleep 3
		waited=$((waited + 3))
	done
}

# A machine is often busy with its automatic updates, above all a new one.
is_locked_out() { grep -qE 'Could not get lock|locked by another process' "$work/log"; }

is_at_least() { # version minimum
	printf '%s\n' "$2" "$1" | sort -c -V 2>/dev/null
}

check_machine() {
	[ "$(uname -s)" = Linux ] || die "skep needs Linux"

	# Raspberry Pi OS calls itself armhf on these boards too.
	case $(uname -m) in
	armv[456]*) die "skep needs ARMv7 or later: Pi 1, Zero and Zero W are too old, Zero 2 W works" ;;
	esac

	# The kernel may have 64 bits while the programs have 32, as in Raspberry Pi OS.
	system=$(dpkg --print-architecture 2>/dev/null || echo "$(uname -m)/$(getconf LONG_BIT)")
	case $system in
	amd64 | x86_64/64) architecture=amd64 ;;
	arm64 | aarch64/64) architecture=arm64 ;;
	armhf | aarch64/32 | armv[78]*/32) architecture=armhf ;;
	*) die "skep runs on amd64, arm64 and armhf, but this machine is $system" ;;
	esac

	glibc=$(getconf GNU_LIBC_VERSION 2>/dev/null | cut -d ' ' -f 2)
	is_at_least "$glibc" "$glibc_min" ||
		die "skep needs glibc $glibc_min, as in Debian 12 or Ubuntu 22.04, but found ${glibc:-none}"
}

check_systemd() {
	[ -d /run/systemd/system ] ||
		die "systemd does not run here: install with --client, and start \`skep daemon\` yourself"

	# The units are replaced, so options in them would be lost.
	usual='=$|=/usr/local/bin/(skep daemon|skep-agent run)( .SKEP_OPTIONS)?$'
	if grep -hs ^ExecStart= /etc/systemd/system/skep*.service | grep -vE "$usual" ||
		grep -hs ^ExecStart= /etc/systemd/system/skep*.service.d/*.conf; then
		die "move the options of this line to SKEP_OPTIONS in /etc/skep/skep.env, and remove them here"
	fi
}

# Verifies the signature of the release's index, and sets `file` to the entry for this machine.
find_in_release() {
	[ -n "$address" ] ||
		die "this script is not from a release: name a package, or a folder such as target/release"
	echo "$public_key" | base64 -d >"$work/key.gpg"

	if [ "$format" = deb ]; then list_packages; else list_archives; fi
	file=$(grep -x "${program}_[0-9.-]*_$architecture\.$format" "$work/files") ||
		die "the release at $address has no $program for $architecture"

	version=$(echo "$file" | cut -d _ -f 2)
	[ "$version" = "${wanted_version:-$version}" ] ||
		die "the release at $address has version $version, not $wanted_version"
}

# An old release has a valid signature too, so a hostile server could bring back its bugs.
check_not_older() {
	for installed in $(installed_versions 2>/dev/null); do
		is_at_least "$version" "$installed" ||
			die "$installed is installed, but the release has only $version: to go back, name a package"
	done
}

# Only the version of a package has the revision.
installed_versions() {
	dpkg-query -W -f '${db:Status-Status} ${Version}\n' skep skep-agent | sed -n 's/^installed //p'
	"/usr/local/bin/$program" --version | cut -d ' ' -f 2
}

# Runs apt with the release as its only source, and without a change to the machine's own lists.
release_apt() {
	apt-get -q -o Dir::Etc::SourceList="$work/sources.list" -o Dir::Etc::SourceParts=- \
		-o Dir::State::Lists="$work/lists" -o Dir::State::Status=/dev/null -o Dir::Cache="$work" \
		-o APT::Sandbox::User=root -o APT::Architecture="$architecture" -o Acquire::Languages=none \
		-o Acquire::AllowInsecureRepositories=false "$@"
}

list_packages() {
	mkdir -p "$work/lists/partial"
	echo "deb [signed-by=$work/key.gpg] $address ./" >"$work/sources.list"
	quietly release_apt update --error-on=any ||
		die "cannot download or verify the index at $address: check the network and the clock"

	release_apt download --print-uris "$program" 2>/dev/null | cut -d ' ' -f 2 >"$work/files"
}

list_archives() {
	fetch SHA256SUMS
	fetch SHA256SUMS.asc
	if command -v gpgv >/dev/null; then
		set -- gpgv --keyring "$work/key.gpg" "$work/SHA256SUMS.asc"
	elif command -v sqv >/dev/null; then
		set -- sqv --keyring "$work/key.gpg" "$work/SHA256SUMS.asc"
	else
		die "cannot verify the signature: install gpgv or sqv"
	fi
	quietly "$@" "$work/SHA256SUMS" || die "$address/SHA256SUMS does not match its signature"

	cut -d ' ' -f 3 "$work/SHA256SUMS" >"$work/files"
}

fetch() { # name
	if command -v curl >/dev/null; then
		curl --fail --silent --show-error --location --retry 3 --output "$work/$1" "$address/$1"
	else
		wget --quiet --tries 3 --output-document "$work/$1" "$address/$1"
	fi || die "cannot download $address/$1"
}

# Compares the file with its checksum in the signed index, and sets `source`.
download() {
	echo "Downloading $address/$file"

	if [ "$format" = deb ]; then
		(cd "$work" && quietly release_apt download "$program") ||
			die "cannot download or verify $file: nothing was installed"
		source=$work/$file
	else
		fetch "$file"
		(cd "$work" && sha256sum "$file") | grep -qxFf - "$work/SHA256SUMS" ||
			die "$file does not match its checksum: nothing was installed"
		source=$work/unpacked
		mkdir "$source"
		tar -xzf "$work/$file" -C "$source" --strip-components 1
	fi
}

# A package, or a folder with only skep-agent, overrides the options.
identify_program() {
	if [ -d "$source" ]; then
		[ -f "$source/$program" ] || program=skep-agent
	else
		program=$(dpkg-deb --field "$source" Package) || die "$source is no package"
	fi
}

# The cluster could lose its quorum, or its only manager.
check_role() {
	if [ "$program" = skep-agent ] && [ -d /var/lib/skep/store ] && ! command -v skep-agent >/dev/null; then
		die "skep-agent cannot run this manager: run \`skep node demote\` first, or install skep"
	fi
}

install_engine() {
	if command -v dockerd >/dev/null || [ -S /var/run/docker.sock ]; then return; fi
	command -v apt-get >/dev/null || die "install Docker Engine first"

	echo "Installing Docker Engine, which can take some minutes"
	# A broken source of another program must not prevent the installation.
	quietly apt-get update || true
	# The package only recommends AppArmor's tools, and on Debian 13 also the command `docker`.
	quietly apt-get install --yes --install-recommends docker.io ||
		die "cannot install Docker Engine: install it yourself, and run this again"
}

# The package of a release contains its source for apt, so `apt purge` removes that too.
install_package() {
	echo "Installing $program $(dpkg-deb --field "$source" Version)"
	disable_other_program
	quietly dpkg --force-confold --install "$source" || die "cannot install the package"

	# An earlier installation of the plain program would take precedence.
	if [ -e "/usr/local/bin/$program" ]; then
		echo "Removing /usr/local/bin/$program, which the package replaces"
		rm -rf "/usr/local/bin/$program" /usr/local/share/skep
	fi
	unit=/etc/systemd/system/$program.service
	if grep -qs '^ExecStart=/usr/local/bin/' "$unit"; then
		echo "Removing $unit, which the package replaces"
		systemctl disable --quiet "$program"
		rm "$unit"
		systemctl daemon-reload
		systemctl enable --quiet "$program"
		systemctl restart "$program"
	fi
	systemctl start "$program"
}

install_program() {
	"$source/$program" --version >/dev/null || die "$source has no skep that runs on this machine"

	# A running program cannot be overwritten.
	install -D -m 755 "$source/$program" "/usr/local/bin/$program.new"
	mv "/usr/local/bin/$program.new" "/usr/local/bin/$program"

	# `skep add` and `skep upgrade` find the release with this copy.
	if grep -qs "^address='[^']" "$source/install.sh"; then
		install -D -m 755 "$source/install.sh" /usr/local/share/skep/install.sh
	fi
}

install_unit() {
	# An archive contains the units. In the repository, they are beside this script.
	units=$source/systemd
	[ -d "$units" ] || units=$(dirname "$0")/systemd

	disable_other_program
	install -m 644 "$units/$program.service" /etc/systemd/system
	[ -e /etc/skep/skep.env ] || install -D -m 644 "$units/skep.env" /etc/skep/skep.env
	getent group skep >/dev/null || groupadd --system skep

	systemctl daemon-reload
	systemctl enable --quiet "$program"
	systemctl restart "$program"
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

wait_for_daemon() {
	tries=$((start_seconds_max * 5))
	until [ -S /run/skep/skep.sock ] && systemctl is-active --quiet "$program"; do
		tries=$((tries - 1))
		[ "$tries" -gt 0 ] || die "$program does not start: see journalctl -u $program"
		sleep 0.2
	done
}

print_next_command() {
	running="$("$program" --version) runs."
	if [ -e /var/lib/skep/member.json ]; then
		echo "$running Next, on a manager: skep status"
	elif [ "$program" = skep ]; then
		echo "$running To create a cluster: sudo skep init"
	else
		echo "$running To join: sudo skep-agent join --token TOKEN MANAGER"
	fi
}

# No command may read the rest of a piped script.
main "$@" </dev/null
}
