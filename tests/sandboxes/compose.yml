services:
  web:
    image: jaco.test/web:1
    pull_policy: never
    deploy: {mode: global}
