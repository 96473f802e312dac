# The compose file mounts folders beside its own.
services:
  api:
    <<: &busybox { image: "jaco.test/web:1", pull_policy: never }
    volumes: [../shared/schema:/schema:ro]
  cache:
    <<: *busybox
    environment: [ROUND]
    volumes: [../state:/state]
