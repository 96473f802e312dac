# shellcheck shell=bash
# nginx, Python, Postgres and Redis take orders through every node, and keep them when their containers are replaced and their data moves.

ask() { curl --silent --show-error --fail --max-time 10 --noproxy '*' --header 'Host: shop.test' "$@"; }
order() { ask --request POST "$1/orders/$2"; }

echo PASSWORD=sesame >.env
apply
for host in 1 2 3; do
    soon ask "host$host/orders"
    says "order $host" order "host$host" "item$host"
done
all='1=item1 2=item2 3=item3'
says "orders: $all." ask host1/orders
says 'POST /orders/item3' jaco logs shop/proxy

before=$(replicas db container_id)
echo DB_ZONE=Europe/Lisbon >>.env
apply
lacks "$before" replicas db container_id
soon says "orders: $all." ask host2/orders

# Host 2 has the newest engine, so the data crosses between engines whichever host it begins on.
for volume in db:data cache:counter; do
    target=host2
    [ "$(replicas "${volume%:*}" host)" != host2 ] || target=host3
    jaco volume move "shop/${volume#*:}" $target
    soon says $target replicas "${volume%:*}" host
done
soon says "orders: $all." ask host3/orders
soon says 3 inside cache 'redis-cli get orders'
soon says 'order 4' order host1 item4
says 4 inside db 'psql --username shop --tuples-only --command "SELECT count(*) FROM orders"'
