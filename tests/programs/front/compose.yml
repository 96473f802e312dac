services:
  proxy:
    image: nginx:1.22
    volumes: ["./nginx.conf:/etc/nginx/conf.d/default.conf:ro"]
    depends_on: [app]
  app:
    image: python:3.11
    # It listens on the address of its own name only, and lets no request finish at its stop.
    command: [python, /app.py]
    stop_signal: SIGKILL
    environment: [RELEASE]
    volumes: ["./app.py:/app.py:ro"]
    healthcheck: {test: [CMD, curl, --fail, "app:8000"], interval: 1s, retries: 60}
    deploy: {replicas: 3}
  reader:
    image: python:3.11
    command: [sleep, infinity]
    stop_signal: SIGKILL
    depends_on:
      app: {condition: service_started, restart: true}
