x-service: &service
  image: python:3.11
  init: true
  env_file: [app.env, /dev/null]
  volumes: ["state:/state"]

services:
  seed:
    <<: *service
    container_name: seed
    command: sh -c "echo seed ran >>/state/log"
  prepare:
    <<: *service
    command: sh -c "sleep 4; touch /state/prepared"
  slow:
    <<: *service
    container_name: slow
    command: sh -c "echo slow started >>/state/log; sleep 8; touch /tmp/ready; exec sleep 600"
    restart: unless-stopped
    healthcheck: {test: test -e /tmp/ready, interval: 1s, retries: 2}
  store:
    <<: *service
    command: sleep 600
    networks: [back]
    healthcheck: {test: "false", disable: true}
  bridged:
    <<: *service
    command: sh -c "timeout 2 getent hosts store || echo bridged found no store >>/state/log; exec sleep 600"
    network_mode: bridge
    depends_on: [store]
  app:
    <<: *service
    container_name: app
    command:
      - sh
      - -c
      - |
        test -e /state/prepared && echo app started after prepare >>/state/log
        for name in store.lifecycle_back lifecycle-store-1; do getent hosts $$name && echo app found $$name >>/state/log; done
        exec sleep 600
    volumes: ["state:/state", "./hooks:/hooks", ".:/project:ro", "../missing:/cache"]
    networks: [back]
    cap_add: [NET_ADMIN]
    cpu_shares: 512
    deploy: {resources: {limits: {pids: 100}}}
    depends_on:
      store: {condition: service_started}
      prepare: {condition: service_completed_successfully, required: false}

networks:
  back:
volumes:
  state:
