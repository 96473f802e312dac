services:
  web:
    image: python:3.11
    init: true
    command: python -m http.server --directory /project
    volumes: [".:/project:ro"]
    ports: ["127.0.0.1:80:8000"]
