# A single file is the database.
services:
  app:
    <<: &busybox { image: "jaco.test/web:1", pull_policy: never }
    environment: [ROUND]
    volumes: [./app.db:/app.db, ./app.toml:/app.toml]
