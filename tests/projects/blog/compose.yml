# A proxy with its configuration, an application with themes and uploads, and a migration.
services:
  migrate:
    <<: &busybox { image: "jaco.test/web:1", pull_policy: never }
    command: sh -c 'echo migrated >>/uploads/log'
    volumes: [./uploads:/uploads]
  app:
    <<: *busybox
    environment: [ROUND]
    depends_on: { migrate: { condition: service_completed_successfully } }
    volumes: [./themes:/themes, ./uploads:/uploads, ./settings.json:/etc/settings.json]
    post_start: [{ command: touch /tmp/started }]
    pre_stop: [{ command: touch /uploads/stopped }]
  proxy:
    <<: *busybox
    volumes: [./nginx.conf:/etc/nginx/nginx.conf:ro, ./certs:/certs:ro]
