services:
  included:
    image: python:3.11
    init: true
    container_name: included
    env_file: large.env
    command: sleep 600
