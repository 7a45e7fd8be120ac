# The keys for volumes, configs and secrets, and those that combine files.
include:
  - {path: parts/compose.yml, project_directory: parts, env_file: parts/parts.env}

services:
  web:
    extends: {file: web/base.yml, service: base}
    volumes:
      - ./site:/mnt/site:ro
      - /data
      - {type: tmpfs, target: /mnt/memory, tmpfs: {size: 1m, mode: 0700}}
    tmpfs: [/mnt/cache]
    configs:
      - {source: from_file, target: /settings/file}
      - {source: inline, target: /settings/inline, uid: "10", gid: "20", mode: 0440}
      - {source: from_variable, target: /settings/variable}
    secrets:
      - password
      - {source: token, target: renamed, uid: "10", gid: "20", mode: 0400}

  db:
    image: app:1
    volumes:
      - {type: volume, source: rows, target: /data, volume: {nocopy: true}}
      - {type: volume, source: existing, target: /mnt/existing, read_only: true}
      - {type: volume, source: existing, target: /mnt/part, volume: {subpath: part}}
      - scratch:/mnt/scratch
      - type: bind
        source: /srv/uploads
        target: /mnt/uploads
        bind: {create_host_path: true, propagation: rprivate}

  backup:
    image: app:1
    volumes_from: [db]

volumes:
  rows:
    name: all_rows
    labels: {com.example.kind: rows}
  existing:
    external: {name: existing}
  scratch:
    driver: local
    driver_opts: {type: tmpfs, device: tmpfs, o: size=2m}

configs:
  from_file:
    name: settings
    file: settings.txt
    labels: {com.example.kind: settings}
  inline: {content: from the Compose file}
  from_variable: {environment: TOKEN}

secrets:
  password:
    name: database_password
    file: password.txt
    labels: {com.example.kind: password}
  token: {environment: TOKEN}
