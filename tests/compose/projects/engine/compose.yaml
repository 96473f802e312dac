x-service: &service
  image: python:3.11
  init: true
  pull_policy: never
  env_file: large.env
  volumes: ["./peer.py:/peer.py:ro"]

include: [included.yaml]

services:
  server:
    <<: *service
    command: python /peer.py serve 8000
    labels: {traefik.enable: "true"}
    logging: {driver: local}
    networks: {dual: {ipv6_address: "fd00:28::10"}}
  client:
    <<: *service
    container_name: client
    command: sleep 600
    devices: ["/dev/zero:/dev/sensor"]
    security_opt: ["no-new-privileges:true"]
    volumes: ["./peer.py:/peer.py:ro", "/var/run/docker.sock:/var/run/docker.sock"]
    networks: {dual: {ipv6_address: "fd00:28::11"}}

networks:
  dual:
    enable_ipv6: true
    ipam: {config: [{subnet: 172.28.0.0/24}, {subnet: "fd00:28::/64"}]}
