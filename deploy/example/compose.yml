# The example of deploy/quickstart: a web server with three replicas, and a store that counts their
# requests. Both are one small program, app.rs. Its image is built by deploy/quickstart.
x-app: &app
  image: skep-example:1
  # The kernel ignores SIGTERM for a container's first process, unless the process handles it.
  init: true
  secrets: [password]
  healthcheck:
    test: [CMD, /app, check]
    interval: 30s
    start_period: 30s
    start_interval: 200ms

services:
  web:
    <<: *app
    command: [web]
    ports: ["${PORT:-8000}:8000"]
    environment:
      GREETING: Hello
      REPLICA: web.{{.Task.Slot}}
      NODE: "{{.Node.Hostname}}"
    configs: [{source: page, target: /page.html}]
    depends_on: {store: {condition: service_healthy}}
    deploy:
      replicas: 3
      update_config: {order: start-first, monitor: 1s}
  store:
    <<: *app
    command: [store]
    volumes: ["data:/data"]

configs:
  page: {file: page.html}
secrets:
  # Made once: head -c 16 /dev/urandom | base64 | skep secret create example_password -
  password: {external: true, name: example_password}
volumes:
  data: {}
