# The keys that configure a container.
version: "3.9"
name: options

services:
  process:
    image: app:1
    entrypoint: [/testbox]
    command: answer 'two words' 8000
    working_dir: /tmp
    user: "1000:1000"
    group_add: ["20"]
    hostname: process
    domainname: example.test
    init: true
    tty: true
    stdin_open: true
    read_only: true
    restart: on-failure:3
    stop_signal: SIGINT
    stop_grace_period: 1s
    environment:
      PLAIN: text
      NUMBER: 1
      EMPTY: ""
      DOLLAR: $$HOME
      BRACES: "{{ .Other }}"
    labels: {com.example.role: test}
    label_file: labels.txt
    annotations: {com.example.note: hello}
    expose: ["9000", "9001/udp"]
    logging:
      driver: json-file
      options: {max-size: 1m}
    healthcheck:
      test: [CMD-SHELL, "true"]
      interval: 20s
      timeout: 3s
      retries: 4
      start_period: 10s
      start_interval: 1s

  kernel:
    image: app:1
    cap_add: [NET_ADMIN]
    cap_drop: [MKNOD]
    security_opt: ["no-new-privileges:true"]
    sysctls: {net.core.somaxconn: 512}
    ulimits:
      nproc: 500
      nofile: {soft: 1000, hard: 2000}
    devices:
      - /dev/null:/dev/nothing
      - {source: /dev/zero, target: /dev/zeros, permissions: r}
    device_cgroup_rules: ["c 1:3 mr"]
    shm_size: 16m
    ipc: shareable
    cgroup: host
    runtime: runc
    oom_score_adj: 100
    healthcheck: {disable: true}

  namespaces:
    image: app:1
    privileged: true
    pid: host
    uts: host
    userns_mode: host

  watcher:
    image: app:1
    volumes: [/var/run/docker.sock:/var/run/docker.sock:ro]

  limits:
    image: app:1
    mem_limit: 64m
    mem_reservation: 16m
    memswap_limit: 128m
    mem_swappiness: 10
    oom_kill_disable: true
    pids_limit: 100
    cpu_shares: 512
    cpu_period: 50000
    cpu_quota: 40000
    cpuset: "0"

  replicas:
    image: app:1
    cpus: 0.9
    scale: 2

  deployed:
    image: app:1
    depends_on:
      setup: {condition: service_completed_successfully}
      kernel: {condition: service_started, required: false}
    deploy:
      mode: replicated
      replicas: 1
      endpoint_mode: dnsrr
      labels: {com.example.tier: back}
      resources:
        limits: {cpus: "0.9", memory: 64m, pids: 100}
        reservations: {cpus: "0.1", memory: 16m}
      placement:
        constraints: [node.role == manager]
        preferences: [{spread: node.labels.zone}]
        max_replicas_per_node: 2
      restart_policy: {condition: on-failure, delay: 1s, max_attempts: 3, window: 10s}
      update_config:
        parallelism: 1
        delay: 1s
        failure_action: pause
        monitor: 1s
        max_failure_ratio: 0
        order: stop-first
      rollback_config:
        parallelism: 1
        delay: 1s
        failure_action: pause
        monitor: 1s
        max_failure_ratio: 0
        order: stop-first

  setup:
    image: app:1
    entrypoint: [/testbox, exit, "0"]
    command: []

  disabled:
    image: app:1
    profiles: [debug]
