deployment: boxes
sandboxes:
  domain: boxes.test
  tls: internal
  templates:
    base:
      image: python:3.11
      environment: {OF_TEMPLATE: set}
    site:
      build: .
      command: [sh, -c, 'echo the site starts; exec httpd -f -p 127.0.0.1:3000 -h site']
      egress: [192.168.77.0/24, 198.51.100.0/24, 10.0.0.0/8]
      memory: 64m
      pool: 0
      max_per_owner: 6
