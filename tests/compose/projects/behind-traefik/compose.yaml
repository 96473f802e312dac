services:
  other:
    image: python:3.11
    init: true
    command: sh -c "cd /tmp; echo other >name; exec python -m http.server 8000"
    expose: [8000]
    networks: [default, edge]
    labels: {traefik.enable: "true", traefik.http.routers.other.rule: Host(`other.test`), traefik.docker.network: edge}

networks:
  edge: {external: true}
