services:
  web:
    image: nginx:1.22
    volumes:
      - ./site:/usr/share/nginx/html:ro
