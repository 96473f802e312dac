x-python: &python
  image: python:3.11
  init: true
  volumes: ["./app.py:/app.py:ro"]
x-counter: &counter
  <<: *python
  command: [python3, -u, /app.py, count]
  # The engine rotates some ten times, and keeps all.
  logging: {driver: json-file, options: {max-size: 1m, max-file: 30}}
services:
  app:
    <<: *python
    command: [python3, -u, /app.py, fail, "${RELEASE}"]
  oldest: *counter
  newest: *counter
  odd:
    <<: *python
    command: [python3, -u, /app.py, odd]
    logging: {driver: local}
  terminal:
    <<: *python
    command: [python3, -u, /app.py, odd]
    tty: true
  private:
    <<: *python
    command: [python3, -u, /app.py, fail, private]
    logging: {driver: none}
