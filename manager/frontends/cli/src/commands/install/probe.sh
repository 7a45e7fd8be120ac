#!/bin/sh
# Prints what `skep add` and `skep upgrade` must know about a machine. Runs as root, and
# changes nothing.
PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin
fact() { if eval "$2" >/dev/null 2>&1; then echo "fact $1 yes"; fi; }

echo "fact name $(uname -n)"
# A 32-bit Raspberry Pi OS often has a 64-bit kernel.
echo "fact architecture $(dpkg --print-architecture 2>/dev/null || uname -m)"
echo "fact machine $(uname -m)"
echo "fact kernel $(uname -r)"
echo "fact seconds $(date +%s)"
echo "fact packages $(dpkg-query -W -f '${db:Status-Status}:${Version} ' skep skep-agent 2>/dev/null)"
fact systemd '[ -d /run/systemd/system ]'
fact dpkg 'command -v dpkg'
fact engine 'command -v dockerd || [ -S /var/run/docker.sock ]'
fact member 'test -e /var/lib/skep/member.json'
fact skep 'command -v skep'
fact skep-agent 'command -v skep-agent && ! systemctl is-enabled skep'
# 7373 to 7376.
fact ports-in-use 'cat /proc/net/tcp* /proc/net/udp* | grep -E "^ *[0-9]+: [0-9A-F]+:1C(C[D-F]|D0) 0+:0000"'
