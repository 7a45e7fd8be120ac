# A producer of random numbers, and two consumers that ask it for one every three seconds.
services:
  producer:
    build: .
    command: [producer.py]
    init: true
    ports: ["5000:5000"]

  consumer:
    build: .
    command: [consumer.py]
    init: true
    depends_on: [producer]
    deploy:
      replicas: 2
