services:
  web:
    image: jaco.demo/hello:1
    pull_policy: never
    volumes:
      - ./greeting.txt:/etc/greeting:ro
    secrets: [token]
    healthcheck:
      test: ["CMD", "wget", "-q", "-O", "/dev/null", "http://127.0.0.1:8080/"]
      interval: 1s
      timeout: 2s
      retries: 3
    depends_on:
      cache: { condition: service_started }
  cache:
    image: jaco.demo/hello:1
    pull_policy: never
    command: ["sh", "-c", "trap 'exit 0' TERM; while true; do sleep 1; done"]
secrets:
  token: { external: true }
