services:
  db:
    image: postgres:15
    environment: {POSTGRES_PASSWORD: sesame}
    volumes: ["data:/var/lib/postgresql/data"]
    healthcheck:
      test: [CMD, pg_isready, --host, localhost]
      interval: 1s
      retries: 60
volumes:
  data:
