services:
  postgres:
    image: postgres:15
    environment: {POSTGRES_PASSWORD: sesame}
    volumes: ["pgdata:/var/lib/postgresql/data", "pgdump:/dump"]
    healthcheck: {test: [CMD, pg_isready, --host, localhost], interval: 1s, retries: 30}
  redis:
    image: redis:7
    volumes: ["redis:/data"]
  sqlite:
    image: python:3.11
    init: true
    command: [sleep, "100000"]
    volumes: ["sqlite:/data"]
volumes: {pgdata: {}, pgdump: {}, redis: {}, sqlite: {}}
