services:
  web:
    build: .
    init: true
    command: sleep 3600
    deploy: {update_config: {monitor: 1s}}
