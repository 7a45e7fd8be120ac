# Home Assistant at https://hub.local, with an MQTT broker. Another board keeps a copy of all data.
x-standby: {failover: auto}

services:
  homeassistant:
    image: homeassistant/home-assistant:stable
    x-domain: hub.local:8123
    # It finds the devices of the local network by their broadcasts.
    network_mode: host
    volumes:
      - ./config:/config
      - /etc/localtime:/etc/localtime:ro
    depends_on: [mqtt]

  mqtt:
    image: eclipse-mosquitto:2
    ports:
      - {published: 1883, target: 1883, x-allow-from: [192.168.0.0/16]}
    volumes:
      - ./mosquitto.conf:/mosquitto/config/mosquitto.conf:ro
      - mqtt:/mosquitto/data

volumes:
  mqtt: {}
