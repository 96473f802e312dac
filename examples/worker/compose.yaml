services:
  worker:
    build: .
    depends_on:
      redis: {condition: service_healthy}
  redis:
    image: redis:7
    command: [--appendonly, "yes"]
    volumes:
      - queue:/data
    healthcheck:
      test: [CMD, redis-cli, ping]
      interval: 2s
      start_period: 1m
volumes:
  queue:
