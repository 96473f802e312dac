services:
  web:
    image: nginx:1.22
    configs:
      - source: page
        target: /usr/share/nginx/html/index.html
configs:
  page:
    content: |
      This is ${STAGE}.
