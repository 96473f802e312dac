deployment: notes
routes:
  - { domain: notes.example.org, service: nginx, port: 80 }
