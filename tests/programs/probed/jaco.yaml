deployment: probed
services:
  - {name: app, probe: {http: /health}}
routes:
  - {domain: probed.test, service: app, port: 8000, tls: off, max_5xx: 5%}
