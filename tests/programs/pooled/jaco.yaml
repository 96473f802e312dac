deployment: pooled
services:
  # Its image declares a volume, which would keep it on its node.
  - {name: cache, reschedule: always}
routes:
  - {domain: pooled.test, service: proxy, port: 80, tls: off}
