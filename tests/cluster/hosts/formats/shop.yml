# The stack in the fixtures. It uses many features, so that the state has many kinds of records.
services:
  db:
    image: box:1
    volumes: ["data:/data"]
    networks: [back]
    stop_signal: SIGKILL
  web:
    image: box:1
    command: [http, "80"]
    environment: {VERSION: "${VERSION}"}
    labels: {team: shop}
    depends_on: [db]
    ports: ["8080:80"]
    networks: [default, back]
    configs: [settings]
    secrets: [generated]
    tmpfs: [/cache]
    healthcheck: {test: [CMD, /testbox, exit, "0"], interval: 1s}
    x-domain: shop.local:80
    x-before-update: [exit, "0"]
    x-scale: {min: 2, max: 3, cpu: 70%}
    deploy:
      resources: {limits: {cpus: "0.5", memory: 32M}}
      update_config: {order: start-first, monitor: 0s}
  monitor:
    image: box:1
    volumes: ["/proc:/host/proc:ro"]
    deploy: {mode: global}
  report:
    image: box:1
    command: [exit, "0"]
    x-schedule: "0 3 * * *"
volumes:
  data: {x-standby: {every: 2s}}
networks:
  back: {internal: true}
configs:
  settings: {content: "version ${VERSION}"}
secrets:
  generated: {x-generate: password}
