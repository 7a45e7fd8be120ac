# The stack of the shared cluster. `web` reaches `store` only through the encrypted network.
services:
  web:
    image: box:1
    command: [/start.sh]
    environment:
      NODE: "{{.Node.Hostname}}"
    configs:
      - {source: start, target: /start.sh, mode: 0555}
    secrets: [password]
    ports: ["8080:80"]
    networks: [default, back]
    stop_signal: SIGKILL
    deploy:
      mode: global
      resources:
        limits: {memory: 32M, cpus: "0.5", pids: 50}

  store:
    image: box:1
    command: [sh, -c, "echo store >/data/index.html; exec httpd -f -p 80 -h /data"]
    volumes: ["data:/data"]
    networks: [back]
    stop_signal: SIGKILL
    deploy:
      placement:
        constraints: [node.hostname == rasp2]

configs:
  start:
    content: |
      #!/bin/sh
      echo "started on $$NODE"
      mkdir -p /www
      echo "$$NODE" >/www/index.html
      exec httpd -f -p 80 -h /www

secrets:
  password:
    file: password.txt

networks:
  back:
    driver_opts: {encrypted: ""}

volumes:
  data:
