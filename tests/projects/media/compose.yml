# A library on the disk of one node, as a volume with driver options.
services:
  server:
    <<: &busybox { image: "jaco.test/web:1", pull_policy: never }
    environment: [ROUND]
    volumes: [library:/library, ./server.xml:/server.xml:ro]
volumes:
  library: { driver_opts: { type: none, o: bind, device: /run/library } }
