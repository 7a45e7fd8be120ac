#!/usr/bin/env bash
# Lists what skep may leave on a machine, one thing per line, so that two lists can be compared.

list() { sed "s|^|$1: |"; }

docker ps --all --format '{{.Names}}' | list container
docker network ls --format '{{.Name}}' | list network
ip -oneline link | cut -d ' ' -f 2 | list device
ip -4 rule | list 'routing rule'
ip -4 route show table all | list route
# iptables keeps its own tables, and ufw its empty chains.
nft list tables | sed -E '/ (filter|nat|mangle|raw)$/d' | list nftables
iptables-save | sed -n '/ufw/d; /^-A/p; s/^\(:[^ ]* -\) .*/\1/p' | list iptables
ufw show added | sed -n '/skep/p' | list ufw
findmnt --raw --noheadings --output TARGET | sed '\|^/run/user/|d; \|^/proc/|d' | list mount
ss --no-header --listening --numeric --tcp --udp | awk '$5 !~ /^127/ { print $1, $5 }' | list port
# The kernel names its own threads after their last work, such as a WireGuard device.
ps --ppid 2 --pid 2 --deselect -o comm= | sed -n '/skep/p' | list process
getent group | sed -n '/^skep:/s/:.*//p' | list group
find /etc /run /tmp /usr/local /var -path /var/lib/docker -prune -o -ipath '*skep*' -print | list file
find /usr/bin /usr/lib/systemd/system /usr/share -maxdepth 1 -name '*skep*' | list file
