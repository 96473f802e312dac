services:
  gitea:
    image: gitea:1
    container_name: gitea
    restart: always
    environment: {ROUND: "${ROUND:-1}"}
    networks: [gitea]
    volumes: ["./gitea:/data", "/etc/localtime:/etc/localtime:ro"]
    ports: ["3000:3000", "127.0.0.1:222:22"]
    healthcheck: {test: curl -fs localhost:3000/api/healthz, interval: 1s}

networks:
  gitea: {external: false}
