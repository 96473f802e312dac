services:
  web:
    build: .
    environment:
      PGHOST: db
      PGUSER: postgres
    secrets: [db_password]
    depends_on:
      db: {condition: service_healthy}
  db:
    image: postgres:15
    environment:
      POSTGRES_PASSWORD_FILE: /run/secrets/db_password
    secrets: [db_password]
    volumes:
      - db:/var/lib/postgresql/data
    healthcheck:
      test: [CMD, pg_isready, --host, localhost, --username, postgres]
      interval: 2s
      start_period: 5m
    stop_grace_period: 1m
volumes:
  db:
secrets:
  db_password: {external: true}
