# The keys for networks, names and ports.
services:
  client:
    image: app:1
    networks:
      front: {priority: 10}
      private:
      shared:
    links: ["web:linked"]
    extra_hosts: ["elsewhere:172.30.5.20"]
    dns_search: [example.test]
    dns_opt: ["timeout:1"]

  web:
    image: app:1
    command: web 80
    networks:
      front: {aliases: [www]}
    dns: [192.0.2.1]
    ports:
      - 8080:80
      - 0.0.0.0:8081:80
      - "[::]:8082:80"
      - 127.0.0.1:8083:80
      - "[::1]:8084:80"
      - 0.0.0.0:8085:80
      - "[::]:8085:80"
      - {target: 80, published: 8086, protocol: udp}
      - {target: 80, published: 8087, mode: host, host_ip: 0.0.0.0}
      - 8090-8091:80-81

  sidecar:
    image: app:1
    command: sidecar 81
    network_mode: service:web

  named:
    image: app:1
    command: named 80
    hostname: box
    domainname: example.test
    networks: [front]

  fixed:
    image: app:1
    command: fixed 80
    networks:
      front: {ipv4_address: 172.30.5.20}

  vault:
    image: app:1
    command: vault 80
    networks: [private]

  hidden:
    image: app:1
    command: hidden 80

  neighbor:
    image: app:1
    command: neighbor 80
    networks: [shared]

  host:
    image: app:1
    command: host 8100
    network_mode: host

  isolated:
    image: app:1
    network_mode: none

networks:
  front:
    driver: bridge
    driver_opts: {com.docker.network.driver.mtu: 1400}
    attachable: true
    enable_ipv4: true
    enable_ipv6: false
    labels: {com.example.zone: front}
    ipam:
      driver: default
      options: {}
      config:
        - subnet: 172.30.0.0/16
          ip_range: 172.30.4.0/23
          gateway: 172.30.0.1
          aux_addresses: {printer: 172.30.4.5}
  private:
    name: no_way_out
    internal: true
  shared:
    external: {name: shared}
