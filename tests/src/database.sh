#!/bin/sh
# The database of a life: database.sh sqlite|postgres template|write|read [FOLDER]
#
#   template   prints an empty database as a tar archive, and uses FOLDER for that
#   write      commits two rows a second in a container, and reports each to /journal
#   read       prints the rows in FOLDER, which the recovery of the database changes
set -eu

kind=$1
folder=${3:-/data}
table='CREATE TABLE rows (id text, padding text)'
for programs in /usr/lib/postgresql/*/bin; do PATH=$programs:$PATH; done
cd /

as_postgres() { /usr/bin/setpriv --reuid postgres --regid postgres --clear-groups "$@"; }
without_server() { as_postgres postgres --single -F -D "$folder/db" postgres; }

sqlite_create() {
	mkdir "$folder/db"
	sqlite3 "$folder/db/rows" "$table"
}

sqlite_start() { :; }
sqlite_insert() { sqlite3 /data/db/rows "INSERT INTO rows VALUES ('$1', randomblob(4000))"; }
sqlite_read() { sqlite3 "$folder/db/rows" 'SELECT id FROM rows'; }

postgres_create() {
	chown postgres "$folder"
	as_postgres initdb --no-sync --no-locale --auth trust --wal-segsize 1 "$folder/db"
	printf '%s\n' "listen_addresses = ''" "unix_socket_directories = '/tmp'" \
		'shared_buffers = 4MB' >"$folder/db/postgresql.conf"
	echo "$table" | without_server
}

postgres_start() {
	rm -f /data/db/postmaster.pid
	as_postgres pg_ctl start --silent --pgdata /data/db
	trap 'as_postgres pg_ctl stop --silent --timeout 2 --pgdata /data/db' EXIT
}

postgres_insert() { psql -q -h /tmp -U postgres -c "INSERT INTO rows VALUES ('$1')"; }

postgres_read() {
	rm -f "$folder/db/postmaster.pid"
	echo 'SELECT id FROM rows' | without_server | sed -n 's/.* id = "\([^"]*\)".*/\1/p'
}

# A second writer reports itself, and waits. So sharing that the owner has accepted corrupts
# nothing.
lock_directory() {
	exec 9</data
	if ! flock --nonblock 9; then
		sleep 0.5
		echo "second $STACK $(cat /data/stack || echo unknown)" >>/journal
		flock 9
	fi
	echo "$STACK" >/data/stack
}

write_rows() {
	trap exit TERM
	lock_directory

	if [ ! -d /data/db ]; then
		mkdir -p /data/new
		tar -xmf /template.tar -C /data/new
		mv /data/new/db /data/db
	fi
	"${kind}_start"

	writer=$(cut -c 1-8 /proc/sys/kernel/random/uuid)
	for number in $(seq 100000); do
		"${kind}_insert" "$writer-$number"

		# In an emptied directory, Postgres would go on with its deleted files.
		[ -e /data/stack ] || exit 1
		echo "row $STACK $writer $number" >>/journal
		sleep 0.5
	done
}

case $2 in
template)
	"${kind}_create" >&2
	tar -c -C "$folder" db
	;;
write) write_rows ;;
read) "${kind}_read" ;;
esac
