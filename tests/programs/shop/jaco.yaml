deployment: shop
services:
  - {name: app, replicas: 2}
routes:
  - {domain: shop.test, service: proxy, port: 80, tls: off}
