services:
  app:
    image: python:3.11
    # It listens at once, and answers 503 for three seconds.
    command: [python, /app.py]
    stop_signal: SIGKILL
    environment: [RELEASE]
    volumes: ["./app.py:/app.py:ro"]
