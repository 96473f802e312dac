services:
  web:
    image: python:3.11
    command: python /peer.py serve 80 443 2525 8000
    volumes: ["./peer.py:/peer.py:ro"]
    ports:
      - 80:80
      - 443:443
      - 25:2525
      - 8000:8000
      - 8000:8000/udp
      - 127.0.0.1:8001:8000
      - 198.51.100.1:8002:8000
