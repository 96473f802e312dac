services:
  web:
    image: python:3.11
    command: [python, /web.py]
    init: true
    volumes: ["./web.py:/web.py:ro", "./uploads:/app/uploads"]
    environment: {DATABASE_URL: "postgresql://notes:sesame@db/notes"}
  db:
    image: postgres:15
    environment: {POSTGRES_USER: notes, POSTGRES_PASSWORD: sesame}
    volumes: ["pgdata:/var/lib/postgresql/data", "./schema.sql:/docker-entrypoint-initdb.d/schema.sql:ro"]
volumes:
  pgdata:
