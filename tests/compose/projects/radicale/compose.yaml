services:
  radicale:
    image: radicale:3
    restart: unless-stopped
    init: true
    read_only: true
    security_opt: ["no-new-privileges:true"]
    environment: {ROUND: "${ROUND:-1}"}
    ports: ["5232:5232"]
    volumes: ["data:/data"]
    healthcheck: {test: curl -fs localhost:5232, interval: 1s}

volumes:
  data:
