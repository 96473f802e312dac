services:
  web:
    build: .
    init: true
    command: sleep infinity
    deploy: {update_config: {monitor: 1s}}
