deployment: notes
routes:
  - {domain: notes.test, service: app, port: 8080, tls: off}
jobs:
  - name: migrate
    service: client
    pre_deploy: true
    command: [sh, -c, 'psql "$DATABASE_URL" -c "CREATE TABLE IF NOT EXISTS notes (note text)"']
previews:
  domain: previews.test
