# Services with 0 replicas are scaled up one after the other, so that a test chooses their nodes without a constraint.
services:
  proxy:
    image: nginx:1.22
    volumes: ["./nginx.conf:/etc/nginx/conf.d/default.conf:ro"]
    deploy: {replicas: 0}
  app:
    image: python:3.11
    command: [python, /app.py]
    init: true
    volumes: ["./app.py:/app.py:ro"]
    environment: {DATABASE_URL: "postgresql://pooled:sesame@db/pooled"}
    deploy: {replicas: 0}
  worker:
    image: python:3.11
    command: [python, /worker.py]
    init: true
    volumes: ["./worker.py:/worker.py:ro"]
    deploy: &with-database
      placement: {constraints: ["node.hostname == ${DATABASE_HOST}"]}
  cache:
    image: redis:7
    command: [--save, ""]
    deploy: {replicas: 0}
  db:
    image: postgres:15
    environment: {POSTGRES_USER: pooled, POSTGRES_PASSWORD: sesame}
    volumes: ["data:/var/lib/postgresql/data", "./schema.sql:/docker-entrypoint-initdb.d/schema.sql:ro"]
    deploy: *with-database
volumes:
  data:
