deployment: front
routes:
  - {domain: front.test, service: proxy, port: 80, tls: off}
