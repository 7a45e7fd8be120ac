# A DNS server for the local network. It has no data, so every node runs one.
services:
  coredns:
    image: coredns/coredns:1.12.1
    command: [-conf, /etc/coredns/Corefile]
    volumes: ["./Corefile:/etc/coredns/Corefile:ro"]
    ports:
      # A server that answers the whole internet is abused for attacks.
      - {published: 53, target: 53, protocol: udp, x-allow-from: [192.168.0.0/16]}
      - {published: 53, target: 53, protocol: tcp, x-allow-from: [192.168.0.0/16]}
    deploy:
      mode: global
