#!/bin/sh
# The database of a life: database.sh sqlite|postgres|mariadb|redis template|write|read [FOLDER]
#
#   template   prints an empty database as a tar archive, and uses FOLDER for that
#   write      commits two rows a second in a container, and reports to /journal
#   read       prints the rows in FOLDER, which the recovery of the database changes
set -eu

kind=$1
folder=${3:-/data}
sockets=${3:-/tmp}
table='CREATE TABLE "rows" (id text, padding text)'
ids='SELECT id FROM "rows"'
for programs in /usr/lib/postgresql/*/bin; do PATH=$programs:$PATH; done
PATH=$PATH:/usr/sbin
cd /

# Retries a command until the server in the background answers it.
wait_for() {
	for _ in $(seq 600); do
		if "$@" >/dev/null 2>&1; then return; fi
		kill -0 "$server"
		sleep 0.2
	done
	return 1
}

stop_server() { kill "$server" && wait "$server"; }

sqlite_run() { sqlite3 -cmd '.timeout 5000' "$folder/db/rows" "$@"; }
sqlite_create() { mkdir "$folder/db" && sqlite_run 'PRAGMA journal_mode = WAL' "$table"; }
sqlite_insert() { sqlite_run "INSERT INTO rows VALUES ('$1', randomblob(4000))"; }
sqlite_select() { sqlite_run "$ids"; }
sqlite_compact() { sqlite_run VACUUM 'PRAGMA wal_checkpoint(TRUNCATE)'; }
sqlite_stop() { exec 8>&- && wait; }

# The write-ahead log lasts as long as a connection is open, like that of an application.
sqlite_start() {
	sqlite_select >/dev/null
	rm -f "$sockets/connection"
	mkfifo "$sockets/connection"

	sqlite_run <"$sockets/connection" >/dev/null &
	exec 8>"$sockets/connection"
	echo "$ids;" >&8
}

as_postgres='/usr/bin/setpriv --reuid postgres --regid postgres --clear-groups'
postgres_run() { psql -qAt -h "$sockets" -U postgres -c "$1"; }
postgres_insert() { postgres_run "INSERT INTO rows VALUES ('$1')"; }
postgres_select() { postgres_run "$ids"; }
postgres_compact() { postgres_run 'VACUUM FULL rows' && postgres_run CHECKPOINT; }
postgres_stop() { stop_server; }

postgres_create() {
	$as_postgres initdb --no-sync --no-locale --auth trust --wal-segsize 1 "$folder/db"
	printf '%s\n' "listen_addresses = ''" "unix_socket_directories = '/tmp'" \
		'shared_buffers = 4MB' >"$folder/db/postgresql.conf"
	echo "$table" | $as_postgres postgres --single -F -D "$folder/db" postgres
}

postgres_start() {
	rm -f "$folder/db/postmaster.pid" "$sockets"/.s.PGSQL.*
	$as_postgres postgres -D "$folder/db" -k "$sockets" >&2 &
	server=$!
	wait_for postgres_run 'SELECT 1'
}

mariadb_server="mariadbd --no-defaults --user=root --datadir=$folder/db --socket=$sockets/socket
	--tmpdir=$sockets --skip-networking --skip-grant-tables --sql-mode=ANSI_QUOTES
	--innodb-buffer-pool-size=16M --innodb-log-file-size=4M --innodb-use-native-aio=0"
mariadb_run() { mariadb --no-defaults --socket "$sockets/socket" -NB -e "$1" shop; }
mariadb_insert() { mariadb_run "INSERT INTO \"rows\" VALUES ('$1', repeat('x', 4000))"; }
mariadb_select() { mariadb_run "$ids"; }
mariadb_compact() { mariadb_run 'ALTER TABLE "rows" FORCE'; }
mariadb_stop() { stop_server; }

mariadb_create() {
	mkdir "$folder/db"
	printf '%s;\n' 'CREATE DATABASE shop' 'USE shop' "$table" | $mariadb_server --bootstrap
}

mariadb_start() {
	$mariadb_server >&2 &
	server=$!
	wait_for mariadb_run 'SELECT 1'
}

redis_run() { redis-cli -e -s "$sockets/socket" "$@"; }
redis_create() { mkdir "$folder/db"; }
redis_insert() { redis_run RPUSH rows "$1"; }
redis_select() { redis_run LRANGE rows 0 -1; }
redis_compact() { redis_run BGREWRITEAOF; }
redis_stop() { stop_server; }

redis_start() {
	redis-server --dir "$folder/db" --port 0 --unixsocket "$sockets/socket" --save '' \
		--appendonly yes --appendfsync always >&2 &
	server=$!
	wait_for redis_run LLEN rows
}

start() {
	trap exit TERM
	trap '"${kind}_stop"' EXIT
	"${kind}_start"
}

# After a power cut, even `date` fails.
report() {
	now=$(/usr/bin/date +%s%3N)
	echo "$now $*" >>/journal/log
}

# A second writer reports itself, and waits. So sharing that the owner has accepted corrupts
# nothing.
lock_directory() {
	exec 9</data
	if ! flock --nonblock 9; then
		sleep 0.5
		report second "$STACK" "$(cat /data/stack || echo unknown)"
		flock 9
	fi
	echo "$STACK" >/data/stack
}

create_if_missing() {
	[ ! -d /data/db ] || return 0

	rm -rf /data/new
	mkdir /data/new
	tar -xmf /template.tar -C /data/new
	sync -f /data

	mv /data/new/db /data/db
	sync /data
}

report_start() {
	"${kind}_select" >"/journal/$writer.rows"
	if [ -d /uploads ]; then
		touch /uploads/log
		sync /uploads
		cat /uploads/log >"/journal/$writer.uploads"
	fi
	report start "$writer" "$STACK" "$NODE" "$VOLUME"
}

# Like an application, it stores an upload before the row that refers to it.
write_row() {
	if [ -d /uploads ]; then
		printf '\n%s' "$writer-$1" >>/uploads/log
		sync /uploads/log
	fi
	"${kind}_insert" "$writer-$1" >/dev/null

	# In an emptied directory, a server would go on with its deleted files.
	[ -e /data/stack ] || exit 1
	report row "$writer" "$1"
}

write_rows() {
	trap exit TERM
	lock_directory
	create_if_missing
	start

	writer=$(cut -c 1-8 /proc/sys/kernel/random/uuid)
	report_start

	for number in $(seq 100000); do
		write_row "$number"
		if [ -e /journal/compact ] || [ $((number % 100)) -eq 0 ]; then
			rm -f /journal/compact
			"${kind}_compact"
			report compacted
		fi
		sleep 0.5
	done
}

case $2 in
template)
	"${kind}_create" >&2
	tar -c -C "$folder" db
	;;
write) write_rows ;;
read)
	start
	"${kind}_select"
	;;
esac
