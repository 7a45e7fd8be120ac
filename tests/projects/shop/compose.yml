# A typical application, which goes through all events.
services:
  web:
    image: app:1
    command: web 80
    restart: unless-stopped
    ports: ["8080:80", "8053:80/udp"]
    depends_on:
      db: {condition: service_healthy}
    healthcheck:
      test: "[ ! -e /tmp/sick ]"
      interval: 1s
      retries: 2
    volumes: [./data:/data]

  db:
    image: app:1
    command: db 80
    container_name: shop_database
    restart: always
    environment:
      LEVEL: ${LEVEL:-info}
    healthcheck:
      test: [CMD, wget, -qO-, "http://127.0.0.1"]
      interval: 1s
    volumes: [rows:/data]

  client:
    image: app:1
    restart: always

volumes:
  rows:
