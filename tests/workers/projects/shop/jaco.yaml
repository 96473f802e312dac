deployment: shop
routes:
  - {domain: shop.test, service: web, port: 8000, tls: off}
