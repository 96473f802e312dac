deployment: fleet
services:
  - { name: agent, on_secret_change: SIGHUP }
