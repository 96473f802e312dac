deployment: previews
environment: .env
routes:
  - domain: production.localhost
    service: web
    port: 80
    tls: off
previews:
  domain: previews.localhost
  max: 10
