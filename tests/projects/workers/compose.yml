# Workers without root that run a script of the project, and their queue.
services:
  worker:
    <<: &busybox { image: "jaco.test/web:1", pull_policy: never }
    user: "1000"
    read_only: true
    restart: on-failure
    entrypoint: /work.sh
    volumes: [./work.sh:/work.sh:ro]
    deploy: { replicas: 2, placement: { preferences: [spread: node.labels.zone] } }
  queue:
    <<: *busybox
    environment: [ROUND]
    user: "1000"
    volumes: [./queue:/queue]
