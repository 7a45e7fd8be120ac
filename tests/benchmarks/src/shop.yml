# An application that inserts five rows a second, and notes each one that Postgres has confirmed.
services:
  db:
    image: db:1
    restart: always
    stop_signal: SIGINT
    volumes: ["rows:/data"]
    entrypoint:
      - /bin/sh
      - -ec
      - |
        if [ ! -d /data/db ]; then
          tar -xf /template.tar -C /data
          echo 'host all all all trust' >>/data/db/pg_hba.conf
          sync -f /data
        fi
        exec /usr/bin/setpriv --reuid postgres --regid postgres --clear-groups \
          /usr/lib/postgresql/*/bin/postgres -D /data/db -h '*'
  app:
    image: db:1
    restart: always
    stop_signal: SIGKILL
    volumes:
      - JOURNAL:/journal
    entrypoint:
      - /bin/sh
      - -c
      - |
        while sleep 0.2; do
          read now idle </proc/uptime
          timeout 2 /usr/lib/postgresql/*/bin/psql -q -h db -U postgres \
            -c "INSERT INTO rows VALUES ('$$now')" && echo "$$now" >>/journal
        done
volumes:
  rows: {x-standby: STANDBY}
