#!/bin/sh
# Runs as root on the other machine, so that one login is enough for all steps. For each step, the
# input has a line with the size of a tar archive, and then the archive with the script `step`.
trap 'rm -rf "$folder"' EXIT
trap 'exit 1' HUP PIPE TERM

while read -r size; do
	# /tmp may be in memory, or not allow programs.
	folder=$(mktemp -d -p /var/tmp) || exit
	head -c "$size" | tar -xmf - -C "$folder" || exit

	(cd "$folder" && sh step </dev/null)
	code=$?

	rm -rf "$folder"
	printf '\nskep has finished a step: %s\n' "$code"
done
