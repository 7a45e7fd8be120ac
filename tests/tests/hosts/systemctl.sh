#!/bin/sh
# Stands in for systemd on simulated hosts: runs the ExecStart line of a unit.
[ "$2" != --quiet ] || set -- "$1" "$3"
is_active() { kill -0 "$(cat /run/unit.pid 2>/dev/null)" 2>/dev/null; }
stop() {
	if is_active; then kill "$(cat /run/unit.pid)"; fi
	timeout 30 tail --pid "$(cat /run/unit.pid 2>/dev/null)" -s 0.05 -f /dev/null 2>/dev/null || true
}
start() {
	command=$(cat "/etc/systemd/system/$1.service" "/usr/lib/systemd/system/$1.service" 2>/dev/null |
		sed -n 's/^ExecStart=//p' | head -n 1)
	setsid sh -c "exec $command" >>/var/log/skep.log 2>&1 </dev/null &
	echo $! >/run/unit.pid
}
case $1 in
is-system-running) echo running ;;
is-active) is_active ;;
is-enabled) [ -e "/etc/$2.enabled" ] ;;
enable) touch "/etc/$2.enabled" ;;
disable) rm -f "/etc/$2.enabled" ;;
stop) stop ;;
start) is_active || start "$2" ;;
restart) stop && start "$2" ;;
try-restart) if is_active; then stop && start "$2"; fi ;;
esac
