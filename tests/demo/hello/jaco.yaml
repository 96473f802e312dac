deployment: hello
services:
  - name: web
    replicas: 3
routes:
  - domain: hello.localhost
    service: web
    port: 8080
    tls: internal
