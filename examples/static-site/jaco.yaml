deployment: static-site
services:
  - name: web
    replicas: 3
    probe: {http: /}
routes:
  - domain: example.org
    service: web
    port: 80
    compress: true
  - domain: www.example.org
    service: web
    port: 80
    redirect: https://example.org
