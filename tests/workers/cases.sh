# shellcheck shell=bash
# The cases. host1 to host3 are managers, and host4 and host5 are workers. Each case begins with `shop` running
# on the workers, and `bank` on host1. The last one leaves host5 a manager.

nodes() { jaco cluster status -o json | jq -r "[.nodes | sort_by(.hostname)[] | .$1] | join(\" \")"; }
are_ready() { prints 'ready ready ready ready ready' nodes status; }
sql() { inside db "psql --username postgres --quiet --tuples-only --no-align --command \"$1\""; }
site() { outside curl --silent --show-error --fail --noproxy '*' --max-time 5 --header 'Host: shop.test' "$(address "$1")"; }
other_worker() { if [ "$1" = host4 ]; then echo host5; else echo host4; fi; }
containers() { on "$1" docker ps --quiet --filter name=shop- | sort; }
# from_host HOST ADDRESS PORT: connects as root on the host, outside of any container.
from_host() { on "$1" curl --silent --show-error --noproxy '*' --max-time 2 "$2:$3"; }
container_address() { on "$1" docker inspect --format '{{range .NetworkSettings.Networks}}{{.IPAddress}}{{end}}' "$2"; }

set_up() {
    local number role
    for number in 2 3 4 5; do
        if ((number < 4)); then role=manager; else role=worker; fi
        on "host$number" jaco node join --peer "${server:?}" --token "$(jaco -q node issue-join-token --role $role)" >/dev/null
    done
    soon are_ready
    printf planted-web | jaco secret set api >/dev/null
    printf planted-vault | jaco secret set pin >/dev/null
    enter bank
    apply --quiet >/dev/null
    enter shop
    apply --quiet >/dev/null
    soon sql 'create table orders as select 42 as id'
}

an_application_on_workers_is_updated_without_a_failed_request() {
    prints 'manager manager manager worker worker' nodes role
    prints 'host4 host5' replicas web host
    soon prints hello site host2
    prints planted-web inside web 'cat /run/secrets/api'
    says 'accepting connections' inside web 'pg_isready --host db'
    soon says 'GET /' jaco logs shop/web --tail 5
    says planted-web jaco run shop/web -- printenv PASSWORD

    (until [ -e stop ]; do site host2 || echo failed; done >responses.txt) &
    apply --quiet -e ROUND=2 >/dev/null
    touch stop
    wait $!
    prints hello sort --unique responses.txt
    prints 2 inside web 'printenv ROUND'
}

a_worker_has_no_secret_and_no_network_of_another_deployment() {
    local host vault
    vault=$(container_address host1 bank-vault-0)
    says ledger.txt from_host host2 "$vault" 8000
    on host1 grep --recursive --quiet planted-vault /var/lib/jaco
    for host in host4 host5; do
        exits 1 '' on $host grep --recursive --devices=skip --files-with-matches --extended-regexp 'planted-vault|bank' /var/lib/jaco /run/jaco
        on $host test ! -e /var/lib/jaco/raft/log
        refuses worker on $host jaco status
        refuses worker on $host jaco token issue --name mine
        refuses curl: site $host
    done

    jaco node ingress host4 on >/dev/null
    soon prints hello site host4
    soon says ledger.txt from_host host4 "$vault" 8000
    # A hostile worker ignores its new assignment and keeps its routes, so the receiver must drop its packets.
    on host4 nft 'table inet hostile { chain input { type filter hook input priority 0; tcp sport 7001 drop; }; }'
    jaco node ingress host4 off >/dev/null
    soon refuses curl: from_host host4 "$vault" 8000
    says jaco0 on host4 ip route get "$vault"
    on host4 nft delete table inet hostile
    soon refuses 404 site host4
    soon are_ready
}

a_worker_keeps_its_containers_without_managers_and_follows_a_new_leader() {
    local before host leader
    host=$(replicas db host)
    before=$(containers "$host")
    leader=$(jaco cluster status -o json | jq -r .leader)
    server=$(address "$(printf '%s\n' host{1,2,3} | grep -vx "$leader" | head -n 1)"):7000
    lab kill "$leader"
    soon jaco scale shop/web=3 --wait >/dev/null
    jaco scale shop/web=2 --wait >/dev/null
    says "$(on "$host" docker ps --quiet --filter name=shop-db)" echo "$before"
    lab boot "$leader"
    soon are_ready

    # After a power failure, the database starts from the saved assignment.
    lab isolate "$host"
    lab kill "$host"
    lab boot "$host"
    lab isolate "$host"
    soon prints 42 on "$host" docker exec shop-db-0 psql --username postgres --tuples-only --no-align --command 'table orders'
    soon says 'accepting connections' on "$host" docker exec shop-db-0 pg_isready --host db.shop.jaco.internal
    lab heal
    soon are_ready
    soon prints 42 sql 'table orders'
    apply --quiet >/dev/null
}

a_database_on_a_worker_is_moved_backed_up_and_restored() {
    local destination
    destination=$(other_worker "$(replicas db host)")
    jaco volume move shop/pgdata "$destination" >/dev/null
    soon prints "$destination" replicas db host
    soon prints 42 sql 'table orders'

    on host1 mkdir -p /var/lib/backups
    jq -r .recovery_key "${work:?}/cluster.json" >recovery.key
    jaco backup init /var/lib/backups --node host1 --recovery-key-file recovery.key >/dev/null
    jaco backup now >/dev/null
    says 'Keep the old key' jaco cluster rotate-recovery-key new.key
    sql 'drop table orders'
    jaco backup restore shop --yes >/dev/null
    soon prints 42 sql 'table orders'
    says 'needs the earlier key' jaco backup verify --recovery-key-file new.key
    jaco backup now >/dev/null
    says 'with the recovery key' jaco backup verify --recovery-key-file new.key
}

builders() { jaco audit --type build -o json | jq -rs 'flatten | map(.. | .host? // empty) | join(" ")'; }

workers_build_only_what_is_assigned_to_them_and_run_the_previews() {
    enter blog
    cp /bin/busybox .
    jaco node label host4 builder/blog=true >/dev/null
    apply --quiet >/dev/null
    prints main inside web 'cat /version.txt'

    echo branch >version.txt
    refuses preview-builder/blog=true apply --preview pr-1
    jaco node label host5 preview-builder/blog=true >/dev/null
    apply --quiet --preview pr-1 >/dev/null
    prints 'host4 host5' builders
    name=blog--pr-1 says 'host[45]' replicas web host
    name=blog--pr-1 prints branch inside web 'cat /version.txt'
    jaco delete blog--pr-1 --wait >/dev/null

    # The managers have the image, so it starts on a node that did not build it.
    enter blog
    jaco scale blog/web=5 --wait >/dev/null
    says host1 replicas web host
    jaco delete blog --wait >/dev/null
    enter shop
}

start_stand_in() {
    on "$1" "${binaries:?}/jaco-drbd-lab" stand-in "${work:?}/volumes" &>>"$work/$1.log" &
    soon on "$1" test -S /run/jaco/replication.sock
}
replication() { jaco volume list -o json | jq -r '.replicated[] | [.state, (.copies | map(.host) | sort[])] | join(" ")'; }

a_replicated_database_fails_over_between_workers() {
    local primary
    start_stand_in host4
    start_stand_in host5
    enter ledger
    apply --quiet >/dev/null
    soon prints 'in_sync host4 host5' replication
    soon sql 'create table entries as select 7 as id'
    primary=$(replicas db host)
    lab kill "$primary"
    soon prints 7 sql 'table entries'
    prints "$(other_worker "$primary")" replicas db host
    lab boot "$primary"
    start_stand_in "$primary"
    soon prints 'in_sync host4 host5' replication
    jaco delete ledger --wait >/dev/null
    soon jaco volume remove ledger/pgdata --yes >/dev/null
    soon prints_nothing replication
    enter shop
    soon are_ready
    apply --quiet >/dev/null
}

subnets() { jaco network inspect shop/default -o json | jq -r '[.. | .subnet? // empty | .[:6]] | unique | join(" ")'; }

containers_move_into_an_added_address_pool() {
    local half
    refuses 'overlaps' jaco cluster set extra_ipam_pools=10.244.0.0/20
    jaco cluster set extra_ipam_pools=10.80.0.0/16 >/dev/null
    # These routes leave no usable address in the first pool.
    for half in 0 128; do on host3 ip route add "10.244.$half.0/17" via "$(address host1)"; done
    soon prints 10.80. subnets
    soon prints hello site host2
    soon says 'accepting connections' inside web 'pg_isready --host db'
    soon says 10.80. container_address host1 bank-vault-0
    refuses curl: from_host host4 "$(container_address host1 bank-vault-0)" 8000
    refuses 'is in use' jaco cluster set extra_ipam_pools=
    for half in 0 128; do on host3 ip route delete "10.244.$half.0/17"; done
}

a_worker_is_promoted_and_demoted_under_its_containers() {
    local before host
    # The database stays with its volume, whereas `web` follows its constraint to the other worker.
    host=$(replicas db host)
    before=$(on "$host" docker ps --quiet --filter name=shop-db)
    [ -n "$before" ]
    jaco node promote "$host" >/dev/null
    soon says bank on "$host" jaco status
    soon prints hello site "$host"
    says 'rotate-ca' jaco node demote "$host"
    soon on "$host" test ! -e /var/lib/jaco/raft/log
    soon are_ready
    soon prints 'manager manager manager worker worker' nodes role
    refuses worker on "$host" jaco status
    prints "$before" on "$host" docker ps --quiet --filter name=shop-db
    apply --quiet -e ROUND=3 >/dev/null
    soon prints 42 sql 'table orders'
}

a_worker_and_a_former_manager_find_a_leader_that_was_a_worker() {
    local host
    lab kill host4
    jaco node promote host5 >/dev/null
    soon says bank on host5 jaco status
    # An earlier case may have put the repository on host1.
    if [ -e recovery.key ]; then jaco backup init /var/lib/backups --node host5 --recovery-key-file new.key >/dev/null; fi
    # The last one is the node that serves the command.
    server=$(address host1):7000
    for host in host3 host2 host1; do says rotate-ca jaco node demote $host; done
    server=$(address host5):7000
    soon prints 'worker worker worker worker manager' nodes role
    says 'already a worker' jaco node demote host2

    # host4 knows only managers that are now workers.
    lab boot host4
    soon are_ready
    # Each replays a log in which it has a record, and the leader is unknown or a worker.
    for host in host{1,2,3}; do
        jaco node promote "$host" >/dev/null
        soon says bank on "$host" jaco status
    done
    soon are_ready
    soon prints 42 sql 'table orders'
    prints_nothing jaco audit --type node_put_back -q
}
