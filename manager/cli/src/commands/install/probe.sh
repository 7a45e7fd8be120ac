#!/bin/sh
# Prints what `skep add` and `skep upgrade` must know about a machine. Changes nothing.
PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin
fact() { if eval "$2" >/dev/null 2>&1; then echo "fact $1 yes"; fi; }
as_root() { if [ "$(id -u)" = 0 ]; then "$@"; else sudo -n "$@"; fi; }

echo "fact name $(uname -n)"
# A 32-bit Raspberry Pi OS often has a 64-bit kernel.
echo "fact architecture $(dpkg --print-architecture 2>/dev/null || uname -m)"
echo "fact machine $(uname -m)"
echo "fact kernel $(uname -r)"
echo "fact seconds $(date +%s)"
fact root 'as_root true'
fact systemd '[ -d /run/systemd/system ]'
fact dpkg 'command -v dpkg'
fact engine 'command -v dockerd || [ -S /var/run/docker.sock ]'
fact memory-cgroup 'grep -qw memory /sys/fs/cgroup/cgroup.controllers || [ -d /sys/fs/cgroup/memory ]'
fact member 'as_root test -e /var/lib/skep/member.json'
fact skep 'command -v skep'
fact skep-agent 'command -v skep-agent && ! systemctl is-enabled skep'
# 7373 to 7376.
fact ports-in-use 'cat /proc/net/tcp* /proc/net/udp* | grep -E "^ *[0-9]+: [0-9A-F]+:1C(C[D-F]|D0) 0+:0000"'
