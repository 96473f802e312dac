# The recipe of docs/guides/database.md.
deployment: mariadb
services:
  - name: db
    pre_backup: [sh, -c, 'MYSQL_PWD=$MARIADB_ROOT_PASSWORD mariadb-dump --all-databases --single-transaction --routines --events --result-file /dump/new.sql && mv /dump/new.sql /dump/all.sql']
    placement: hosts
    hosts: [host1]
