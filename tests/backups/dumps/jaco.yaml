# The recipes of docs/guides/database.md.
deployment: dumps
services:
  - name: postgres
    pre_backup: [sh, -c, 'pg_dumpall --username "${POSTGRES_USER:-postgres}" --file /dump/new.sql && mv /dump/new.sql /dump/all.sql']
    placement: hosts
    hosts: [host1]
  - name: redis
    pre_backup: [sh, -c, 'redis-cli --rdb /data/new.rdb && mv /data/new.rdb /data/dump.rdb']
    placement: hosts
    hosts: [host2]
  - name: sqlite
    pre_backup: [sqlite3, -cmd, '.timeout 10000', /data/app.db, '.backup /data/app.backup']
    placement: hosts
    hosts: [host3]
