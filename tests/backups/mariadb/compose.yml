services:
  db:
    image: mariadb:10.11
    pull_policy: never
    environment: {MARIADB_ROOT_PASSWORD: sesame}
    # Debian's package has made a database, whose root logs in by the socket alone. The public image gives it this password.
    command:
      - sh
      - -c
      - |
        echo "ALTER USER root@localhost IDENTIFIED BY '$$MARIADB_ROOT_PASSWORD';" >/tmp/init.sql
        install --directory --owner mysql /run/mysqld
        exec mariadbd --user mysql --init-file /tmp/init.sql
    volumes: ["data:/var/lib/mysql", "dump:/dump"]
volumes: {data: {}, dump: {}}
