services:
  db:
    image: postgres:15
    environment: {POSTGRES_PASSWORD: sesame}
    volumes: ["data:/var/lib/postgresql/data", "dumps:/dumps"]
    healthcheck:
      test: [CMD, pg_isready, --host, localhost]
      interval: 1s
      retries: 60
  cache:
    image: redis:7
  notes:
    image: python:3.11
    init: true
    command: sleep 1d
    volumes: ["./app.db:/app.db", "/empty", "/srv/moving-in/logs:/logs"]
volumes:
  data:
  dumps: {name: "${DUMPS:-moving-in-dumps}"}
