services:
  web:
    image: python:3.11
    command: python /peer.py serve 8000 55000
    environment: {ROUND: "${ROUND:-1}"}
    volumes: ["./peer.py:/peer.py:ro"]
    ports: ["8000:8000", "49152-65535:49152-65535/udp"]
    deploy: {update_config: {monitor: 1s}}
