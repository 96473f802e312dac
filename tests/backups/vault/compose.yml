services:
  db:
    image: postgres:15
    environment: {POSTGRES_PASSWORD: sesame}
    ports: ["5432:5432"]
    volumes: ["data:/var/lib/postgresql/data"]
    healthcheck: {test: [CMD, pg_isready, --host, localhost], interval: 1s, retries: 30}
  # Has a pushed image, a project file, and data without a name.
  files:
    image: vault-files
    init: true
    command: [sleep, "100000"]
    volumes: ["./note.txt:/note.txt", "/anonymous"]
volumes: {data: {}}
