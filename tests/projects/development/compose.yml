# The whole folder is mounted, with a volume over its dependencies.
services:
  app:
    <<: &busybox { image: "jaco.test/web:1", pull_policy: never }
    environment: [ROUND]
    volumes: [".:/app", /app/node_modules]
