services:
  web:
    image: python:3.11
    init: true
    command: python -u -m http.server --directory /site
    environment: {PASSWORD: planted-web, ROUND: "${ROUND:-1}"}
    volumes: ["./site:/site:ro"]
    secrets: [api]
    healthcheck: {test: curl --silent --fail --noproxy '*' localhost:8000, interval: 1s}
    restart: always
    deploy: {replicas: 2, placement: {constraints: [node.role == worker]}}
  db:
    image: postgres:15
    environment: {POSTGRES_PASSWORD: planted-db}
    volumes: ["pgdata:/var/lib/postgresql/data"]
    restart: always
    deploy: {placement: {constraints: [node.role == worker]}}

secrets:
  api: {external: true}

volumes:
  pgdata:
