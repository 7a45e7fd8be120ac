version: "3.8"
name: all
x-context: home
include:
  - path: sub/part.yml
    project_directory: .
    env_file: part.env
services:
  nightly:
    image: backup:1.0.0
    x-schedule:
      cron: "0 3 * * *"
      timezone: Europe/Berlin
      overlap: queue
      missed: skip
      keep: 3
  web:
    annotations:
      a: b
    build:
      context: ./src
      dockerfile: Dockerfile.web
      dockerfile_inline: FROM scratch
      args:
        A: b
      target: final
      labels:
        a: b
      platforms: [linux/arm64]
      tags: [web:test]
      network: host
      secrets:
        - source: secret
          target: token
      no_cache: true
      pull: true
    cap_add: [NET_ADMIN]
    cap_drop: [ALL]
    cgroup: private
    cgroup_parent: m
    command: [run]
    configs:
      - source: conf
        target: /etc/conf
        uid: "1"
        gid: "2"
        mode: 0440
    container_name: other-name
    cpu_period: 1000
    cpu_quota: 500
    cpu_rt_period: 1ms
    cpu_rt_runtime: 400us
    cpu_shares: 12
    cpus: 0.5
    cpuset: 0-1
    depends_on:
      db:
        condition: service_healthy
        required: false
    deploy:
      mode: replicated-job
      replicas: 3
      labels:
        a: b
      endpoint_mode: dnsrr
      placement:
        constraints: [node.role==manager]
        preferences:
          - spread: node.labels.zone
        max_replicas_per_node: 2
      resources:
        limits:
          cpus: 0.5
          memory: 64m
          pids: 10
        reservations:
          cpus: 0.25
          memory: 32m
          generic_resources:
            - discrete_resource_spec:
                kind: gpu
                value: 2
          devices:
            - capabilities: [gpu]
              driver: nvidia
              count: 2
              options:
                a: b
            - capabilities: [tpu]
              device_ids: [a]
      restart_policy:
        condition: none
        delay: 2s
        max_attempts: 3
        window: 4s
      update_config:
        parallelism: 2
        delay: 3s
        failure_action: rollback
        monitor: 4s
        max_failure_ratio: 0.2
        order: start-first
      rollback_config:
        parallelism: 2
        delay: 3s
        failure_action: continue
        monitor: 4s
        max_failure_ratio: 0.2
        order: start-first
    device_cgroup_rules: ["c 1:3 mr"]
    devices:
      - source: /dev/a
        target: /dev/b
        permissions: r
        x-volume-policy: none
    dns: [1.1.1.1]
    dns_opt: [a]
    dns_search: [b]
    domainname: c
    entrypoint: [enter]
    env_file:
      - path: a.env
      - path: none.env
        required: false
      - path: a.env
        format: raw
    environment:
      A: b
    expose: [80]
    extra_hosts:
      a: host-gateway
    gpus:
      - capabilities: [gpu, compute]
        driver: nvidia
        count: 1
        options:
          a: b
      - device_ids: [a]
    group_add: [a]
    healthcheck:
      test: [CMD, a]
      interval: 1s
      timeout: 2s
      retries: 3
      start_period: 4s
      start_interval: 5s
    hostname: a
    image: web
    init: true
    ipc: host
    label_file: labels.env
    labels:
      a: b
    links: ["db:d"]
    logging:
      driver: json-file
      options:
        a: b
    mem_limit: 64m
    mem_reservation: 32m
    mem_swappiness: 3
    memswap_limit: 65m
    networks:
      net:
        aliases: [a]
        priority: 3
        driver_opts:
          a: b
    oom_kill_disable: true
    oom_score_adj: 5
    pid: host
    pids_limit: 10
    platform: linux/arm
    ports:
      - target: 80
        published: 8080
        host_ip: 127.0.0.1
        protocol: udp
      - target: 81
        mode: host
      - target: 82
        x-allow-from: [192.168.1.0/24]
    privileged: true
    profiles: [some]
    pull_policy: always
    read_only: true
    restart: always
    runtime: runc
    scale: 3
    secrets:
      - source: secret
        target: t
        uid: "1"
        gid: "2"
        mode: 0400
    security_opt: [a=b]
    shm_size: 64m
    stdin_open: true
    stop_grace_period: 3s
    stop_signal: SIGINT
    storage_opt:
      size: 1G
    sysctls:
      a: b
    tmpfs: [/t]
    tty: true
    ulimits:
      nofile:
        soft: 1
        hard: 2
    user: a
    userns_mode: host
    uts: host
    volumes:
      - type: bind
        source: ./a
        target: /a
        read_only: true
        bind:
          create_host_path: false
          propagation: rshared
          x-this-node: false
          x-volume-policy: shared
          x-backup: false
          x-standby:
            copies: 2
            every: 11s
            max_pause: 300ms
            failover: auto
            failover_after: 3m
            max_loss: 7m
      - type: volume
        source: data
        target: /b
        volume:
          nocopy: true
          subpath: sub
      - type: tmpfs
        target: /c
        tmpfs:
          size: 1m
          mode: 0700
    working_dir: /w
    x-image-share: only
    x-docker-api: engine
    volumes_from:
      - part
    x-domain:
      - wiki.local
      - "docs.example.com:3000/wiki"
      - name: example.com
        port: 8080
        path: /api
        strip_path: true
        redirect_from: [www.example.com]
        protocol: h2c
        tls: "off"
        allow: [all]
        idle_timeout: 1h
        hsts: true
      - name: private.example.com
        tls:
          secret: secret
        auth:
          basic: inline
      - name: inner.example.com
        auth:
          forward: db:9091/check
    x-no-rebalance: true
    x-on-unhealthy: replace
    x-scale:
      min: 2
      max: 6
      cpu: 60%
      requests: 50/s
      down_delay: 1m
    x-before-update: migrate --all
    x-before-backup: dump --all
  db:
    image: db
    x-at-most-one: true
    profiles: [some]
    restart: on-failure:5
    scale: 2
    mem_limit: 1g
    mem_reservation: 1m
    cpus: 2
    pids_limit: 7
    healthcheck:
      disable: true
    extends:
      file: base.yml
      service: base
    networks: [second]
  alone:
    image: alone
    networks:
      second:
        ipv4_address: 10.1.0.2
        ipv6_address: fe80::2
  hidden:
    image: hidden
    profiles: [off]
  lonely:
    image: lonely
    deploy:
      replicas: 4
      resources:
        limits:
          cpus: 0.5
          memory: 64m
          pids: 10
        reservations:
          memory: 32m
    configs: [from-variable, inline, outside]
    secrets: [from-variable, inline, outside, generated]
    volumes: ["outside:/o"]
    network_mode: none
    extends:
      file: base.yml
      service: web
networks:
  net:
    name: n
    driver: overlay
    driver_opts:
      a: b
    attachable: true
    internal: true
    enable_ipv4: false
    enable_ipv6: true
    labels:
      a: b
    ipam:
      driver: default
      options:
        a: b
      config:
        - subnet: 10.1.0.0/16
          gateway: 10.1.0.1
          ip_range: 10.1.1.0/24
          aux_addresses:
            a: 10.1.0.9
  second:
    external:
      name: outer
volumes:
  data:
    name: data-of-all
    driver: local
    driver_opts:
      a: b
    labels:
      a: b
    x-volume-policy: strict
    x-backup: false
    x-standby:
      copies: 3
      every: 11s
      max_pause: 300ms
      failover: auto
      failover_after: 3m
      max_loss: 7m
  outside:
    external:
      name: other-data
configs:
  conf:
    name: c
    file: ./conf
    labels:
      a: b
  from-variable:
    environment: TAG
  inline:
    content: text
    template_driver: golang
  outside:
    external:
      name: o
secrets:
  generated:
    x-generate: password
  secret:
    name: s
    file: ./secret
    labels:
      a: b
  from-variable:
    environment: TAG
  inline:
    content: text
    template_driver: golang
  outside:
    external:
      name: o
x-standby:
  copies: 3
  every: 11s
  max_pause: 300ms
  failover: auto
  failover_after: 3m
  max_loss: 7m
