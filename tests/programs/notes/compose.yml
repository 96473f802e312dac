services:
  app:
    build: .
    ports: ["8071:8080"]
    deploy: {replicas: 2}
    depends_on:
      db: {condition: service_healthy}
  client:
    image: python:3.11
    command: [sleep, infinity]
    init: true
    environment:
      DATABASE_URL: postgresql://postgres:${PASSWORD}@notes-database/postgres
    depends_on:
      db: {condition: service_healthy}
  db:
    image: postgres:15
    container_name: notes-database
    environment: {POSTGRES_PASSWORD: "${PASSWORD}"}
    volumes: ["data:/var/lib/postgresql/data", /scratch]
    healthcheck:
      test: [CMD, pg_isready, --host, localhost]
      interval: 1s
      retries: 60
volumes:
  data: {name: notes-data}
