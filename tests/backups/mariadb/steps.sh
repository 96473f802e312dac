# shellcheck shell=bash
# Both the frozen files of MariaDB and its dump give the rows back.

sql() { inside db "MYSQL_PWD=sesame mariadb $1"; }

check() {
    apply
    soon sql "-e \"CREATE DATABASE shop; CREATE TABLE shop.kept AS SELECT 'in mariadb' AS text\""
    jaco backup init /var/lib/mariadb-backups --node host1 --recovery-key-file ../recovery.key
    jaco backup now mariadb
    sql "-e 'DROP DATABASE shop'"
    jaco backup restore mariadb --yes
    soon says 'in mariadb' sql "-e 'SELECT * FROM shop.kept'"
    sql "-e 'DROP DATABASE shop'"
    # shellcheck disable=SC2016 # The container's shell expands it.
    inside db 'MYSQL_PWD=$MARIADB_ROOT_PASSWORD mariadb </dump/all.sql'
    says 'in mariadb' sql "-e 'SELECT * FROM shop.kept'"
}
