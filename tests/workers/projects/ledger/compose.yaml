services:
  db:
    image: postgres:15
    environment: {POSTGRES_PASSWORD: sesame}
    volumes: ["pgdata:/var/lib/postgresql/data"]
    healthcheck: {test: pg_isready --host localhost, interval: 1s}
    restart: always
    deploy: {placement: {constraints: [node.role == worker]}}

volumes:
  pgdata:
