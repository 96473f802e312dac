services:
  web:
    image: python:3.11
    init: true
    user: "1000"
    command: sh -c "echo started $$ROUND >>/data/log; exec sleep 600"
    environment: {ROUND: "${ROUND:-1}"}
    volumes: ["data:/data"]
    restart: always
    pre_start:
      - {user: root, command: chown 1000 /data}
      - command: sh -c "${RESULT:-true} && sleep 1 && echo migrated $$ROUND by $$(id -u) >>/data/log"

volumes:
  data:
