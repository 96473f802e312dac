services:
  wordpress:
    image: wordpress:6
    restart: always
    ports: ["8080:80"]
    environment:
      WORDPRESS_DB_HOST: db
      WORDPRESS_DB_USER: wordpress
      WORDPRESS_DB_PASSWORD: secret
      WORDPRESS_DB_NAME: wordpress
      ROUND: ${ROUND:-1}
    volumes: ["wordpress:/var/www/html"]
    depends_on:
      db: {condition: service_healthy}
    healthcheck: {test: curl -fs localhost/wp-admin/css/install.css, interval: 1s}
  db:
    image: mariadb:10
    restart: always
    environment:
      MARIADB_DATABASE: wordpress
      MARIADB_USER: wordpress
      MARIADB_PASSWORD: secret
      ROUND: ${ROUND:-1}
    volumes: ["db:/var/lib/mysql"]
    healthcheck: {test: mariadb -h 127.0.0.1 -u wordpress -psecret -e 'SELECT 1', interval: 1s}

volumes:
  wordpress:
  db:
