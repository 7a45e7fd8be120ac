# WordPress with MariaDB, at https://blog.local. Another board keeps a copy of all data.
x-standby: {failover: auto}

services:
  wordpress:
    image: wordpress:6
    x-domain: blog.local:80
    environment:
      WORDPRESS_DB_HOST: db
      WORDPRESS_DB_NAME: wordpress
      WORDPRESS_DB_USER: wordpress
      WORDPRESS_DB_PASSWORD_FILE: /run/secrets/db_password
    secrets: [db_password]
    volumes: ["files:/var/www/html"]
    depends_on:
      db: {condition: service_healthy}

  db:
    image: mariadb:11.4
    environment:
      MARIADB_DATABASE: wordpress
      MARIADB_USER: wordpress
      MARIADB_PASSWORD_FILE: /run/secrets/db_password
      MARIADB_ROOT_PASSWORD_FILE: /run/secrets/db_root_password
    secrets: [db_password, db_root_password]
    volumes: ["db:/var/lib/mysql"]
    healthcheck:
      test: [CMD, healthcheck.sh, --connect, --innodb_initialized]
      interval: 30s
      # The first start on an SD card is slow.
      start_period: 5m
      start_interval: 2s

secrets:
  # The first deployment creates them, and they stay in the cluster.
  db_password: {x-generate: password}
  db_root_password: {x-generate: password}

volumes:
  files: {}
  db: {}
