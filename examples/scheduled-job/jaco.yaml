deployment: scheduled-job
jobs:
  # The compose service with this name runs only as a job.
  - name: report
    schedule: "30 3 * * *"
    time_zone: Europe/Berlin
    deadline: 10m
routes:
  - domain: reports.localhost
    service: web
    port: 80
    tls: off
