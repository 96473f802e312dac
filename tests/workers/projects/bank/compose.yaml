services:
  vault:
    image: python:3.11
    init: true
    command: python -u -m http.server --directory /project
    environment: {PASSWORD: planted-vault}
    volumes: ["./ledger.txt:/project/ledger.txt:ro"]
    secrets: [pin]
    restart: always
    deploy: {placement: {constraints: [node.hostname == host1]}}

secrets:
  pin: {external: true}
