services:
  web:
    image: jaco.test/built
    pull_policy: build
    build:
      context: ./app
      dockerfile: ../web.Dockerfile
      target: wanted
      args: [GREETING]
      labels: {team: web}
      secrets: [token]
    stop_signal: SIGKILL
    deploy: {mode: global}
secrets:
  token: {environment: TOKEN}
