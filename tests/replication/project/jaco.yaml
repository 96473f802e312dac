deployment: notes
routes:
  - {domain: notes.test, service: web, port: 8000, tls: off}
