x-checked-rarely: &checked-rarely
  # The engine calls a container unhealthy from a pause until its next check.
  interval: 4s
  retries: 3
  start_period: 60s
services:
  db:
    image: postgres:15
    environment: {POSTGRES_PASSWORD: sesame}
    volumes: ["data:/var/lib/postgresql/data"]
    healthcheck: {test: [CMD, pg_isready, --host, localhost], <<: *checked-rarely}
  client:
    image: postgres:15
    init: true
    environment: {PGHOST: db, PGUSER: postgres, PGPASSWORD: sesame}
    depends_on: {db: {condition: service_healthy}}
    entrypoint: [sh, -c]
    command:
      - |
        psql -c 'CREATE TABLE entries (id serial PRIMARY KEY)'
        while sleep 0.05; do psql -qtAc 'INSERT INTO entries DEFAULT VALUES RETURNING id' || echo failed; done
  twin:
    image: postgres:15
    init: true
    volumes: ["left:/left", "right:/right"]
    entrypoint: [sh, -c, "while sleep 0.01; do echo >>/left/lines; echo >>/right/lines; done"]
    healthcheck: {test: [CMD, "true"], <<: *checked-rarely}
volumes: {data: {}, left: {}, right: {}}
