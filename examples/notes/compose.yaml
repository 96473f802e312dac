services:
  nginx:
    image: nginx:1.22
    volumes:
      - ./nginx.conf:/etc/nginx/conf.d/default.conf:ro
      - ./static:/srv/static:ro
    depends_on: [web]
  web:
    build: .
    environment: &database
      DATABASE_URL: postgresql://postgres:${POSTGRES_PASSWORD:?}@db/postgres
    healthcheck:
      test: [CMD, curl, --fail, --silent, "http://localhost:8000/"]
      interval: 2s
    depends_on:
      migrate: {condition: service_completed_successfully}
  migrate:
    build: .
    environment: *database
    command: flask migrate
    depends_on:
      db: {condition: service_healthy}
  db:
    image: postgres:15
    env_file: .env
    volumes:
      - db:/var/lib/postgresql/data
    healthcheck:
      test: [CMD, pg_isready, --host, localhost, --username, postgres]
      interval: 2s
      start_period: 5m
volumes:
  db:
