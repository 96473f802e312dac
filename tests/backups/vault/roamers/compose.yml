services:
  agent:
    image: vault-files
    init: true
    command: [sleep, "100000"]
    volumes: ["state:/state", "/anonymous"]
    deploy: {mode: global}
  cache:
    image: vault-files
    init: true
    command: [sleep, "100000"]
    volumes: ["cache:/cache"]
volumes: {state: {}, cache: {}}
