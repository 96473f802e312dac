x-site: &site
  image: python:3.11
  init: true
  command: sh -c "cd /tmp; echo $$SITE >name; exec python -m http.server 8000"
  expose: [8000]
  networks: [back, front]

services:
  traefik:
    image: traefik:3
    command: [--providers.docker, --providers.docker.exposedbydefault=false, --providers.docker.network=traefik_front, "--entrypoints.web.address=:80"]
    ports: ["80:80"]
    volumes: ["/var/run/docker.sock:/var/run/docker.sock"]
    networks: [front, edge]
  one:
    <<: *site
    environment: {SITE: one}
    labels: {traefik.enable: "true", traefik.http.routers.one.rule: Host(`one.test`)}
  two:
    <<: *site
    environment: {SITE: two}
    labels: {traefik.enable: "true", traefik.http.routers.two.rule: Host(`two.test`), traefik.docker.network: traefik_front}
    deploy: {replicas: 2}

networks:
  back:
  front:
  edge: {external: true}
