# One service writes certificates that another one reads.
services:
  certbot:
    <<: &busybox { image: "jaco.test/web:1", pull_policy: never }
    environment: [ROUND]
    volumes: [./letsencrypt:/etc/letsencrypt]
  proxy:
    <<: *busybox
    volumes: [./letsencrypt/live:/certs:ro, ./conf.d:/conf.d:ro]
