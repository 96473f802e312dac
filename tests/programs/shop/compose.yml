services:
  proxy:
    image: nginx:1.22
    volumes: ["./nginx.conf:/etc/nginx/conf.d/default.conf:ro"]
    depends_on:
      app: {condition: service_healthy}
  app:
    image: python:3.11
    command: [python, /app.py]
    init: true
    volumes: ["./app.py:/app.py:ro"]
    environment:
      DATABASE_URL: postgresql://shop:${PASSWORD}@db/shop
    healthcheck:
      test: [CMD, curl, --fail, "localhost:8000/orders"]
      interval: 3s
      retries: 20
    depends_on:
      db: {condition: service_healthy}
      cache: {condition: service_started}
  db:
    image: postgres:15
    environment:
      POSTGRES_USER: shop
      POSTGRES_PASSWORD: ${PASSWORD}
      TZ: ${DB_ZONE:-UTC}
    volumes: ["data:/var/lib/postgresql/data", "./schema.sql:/docker-entrypoint-initdb.d/schema.sql:ro"]
    healthcheck:
      test: [CMD, pg_isready, --host, localhost]
      interval: 2s
      retries: 30
  cache:
    image: redis:7
    command: [--appendonly, "yes"]
    volumes: ["counter:/data"]
volumes:
  data:
  counter:
