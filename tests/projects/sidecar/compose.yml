# A tunnel whose network and files an application shares.
services:
  tunnel:
    <<: &busybox { image: "jaco.test/web:1", pull_policy: never }
    command: sleep 9999
    init: true
    security_opt: [seccomp=unconfined] # `privileged` needs capabilities that a test machine may lack.
    labels: { jaco.io/allow-privileged: "true" }
    volumes: [./tunnel.conf:/tunnel.conf:ro]
  app:
    <<: *busybox
    environment: [ROUND]
    network_mode: service:tunnel
    volumes_from: [tunnel]
    volumes: [./downloads:/downloads]
