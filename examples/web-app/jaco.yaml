deployment: web-app
services:
  - name: web
    replicas: 2
    probe: {http: /health}
jobs:
  - name: migrate
    service: web
    command: flask migrate
    pre_deploy: true
routes:
  - domain: web-app.localhost
    service: web
    port: 8000
    tls: off
