# Prints what a container sees, as lines of the form `FACT = VALUE`.
#
# usage: sh inside_container.sh [NAMES [CACHED_NAMES]]

echo "hostname = $(cat /proc/sys/kernel/hostname)"
echo "user = $(id)"
echo "version = $(cat /version)"

find /data /mnt /run/secrets /settings -type f 2>/dev/null | while read -r file; do
	echo "content of $file = $(cat "$file")"
	echo "permissions of $file = $(stat -c '%a %u:%g' "$file")"
done

while read -r _ target kind options _; do
	case $kind:$target in tmpfs:/mnt/*) echo "tmpfs $target = $options" ;; esac
done </proc/mounts

if [ -S /var/run/docker.sock ]; then
	for request in 'GET /containers/json' 'POST /containers/missing/stop'; do
		echo "answer to $request = $(/testbox status /var/run/docker.sock "$request")"
	done
fi

answer_of() {
	timeout 2 wget -qO- "http://$1" 2>/dev/null || echo nothing
}

for name in $1; do
	echo "reaches $name = $(answer_of "$name")" &
done

# A restart of this container empties /dev/shm. Until then, it keeps the first address that worked.
for name in $2; do
	cache=/dev/shm/$name
	if [ ! -s "$cache" ] && [ "$(answer_of "$name")" != nothing ]; then
		/testbox find "$name" >"$cache"
	fi
	echo "reaches the cached address of $name = $(answer_of "$(cat "$cache")")"
done
wait
