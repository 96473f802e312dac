deployment: vault
routes:
  - {domain: vault.test, service: files, port: 8080, tls: off}
