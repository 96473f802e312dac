services:
  report:
    image: python:3.11
    command: [python, /report.py]
    volumes:
      - ./report.py:/report.py:ro
      - reports:/reports
  web:
    image: nginx:1.22
    volumes:
      - reports:/usr/share/nginx/html:ro
volumes:
  reports:
