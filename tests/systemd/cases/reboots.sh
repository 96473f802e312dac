# shellcheck shell=bash
# The case about `jaco node reboot`. Its clients use only a floating IP.

deploy_rows() {
    on 1 docker load --quiet <"$("${here:?}/../images/make")" >/dev/null
    mkdir "${shared:?}/rows"
    cat >"$shared/rows/compose.yml" <<'END'
services:
  db:
    image: postgres:15
    pull_policy: never
    environment: {POSTGRES_PASSWORD: secret}
    ports: ["5432:5432"]
    volumes: ["tables:/var/lib/postgresql/data"]
    healthcheck: {test: [CMD, pg_isready, --host, 127.0.0.1], interval: 1s, retries: 60}
    deploy: {placement: {constraints: [node.hostname == node1]}}
volumes: {tables: {}}
END
    echo '{deployment: rows}' >"$shared/rows/jaco.yaml"
    on 1 jaco apply /shared/rows --wait -q >/dev/null
    sql 'create table rows (id int)'
    # insert_rows.py does not implement authentication.
    sql "copy (values ('local all all trust'), ('host all all all trust')) to '/var/lib/postgresql/data/pg_hba.conf'"
    prints t sql 'select pg_reload_conf()'
}

sql() { on 1 docker exec "$(on 1 docker ps --quiet --filter ancestor=postgres:15)" psql -U postgres -qAtc "$1"; }

hosts_off() { local host; for host in 1 2 3; do ! is_off $host || echo $host; done; }

# A host's namespaces end when it reboots, so it must be started again from outside.
boot_each_host_once() {
    local host booted=0 end=$((SECONDS + 120))
    while ((booted < 3)); do
        ((SECONDS < end)) || on 2 jaco node reboot --wait --timeout 1s
        for host in 1 2 3; do
            is_off $host || continue
            prints $host hosts_off
            boot $host
            booted=$((booted + 1))
        done
        sleep 0.5
    done
}

all_nodes_reboot_under_load_and_lose_no_request_or_row() {
    local client writer address=${net:?}.100
    deploy_rows
    says 'is on node' on 1 jaco floating-ip add "$address"
    on 2 touch /run/reboot-required
    exits 2 'rows/db pauses, because its data is on this node*pass --yes' on 1 jaco node reboot --all
    soon says 'node2 needs a reboot' on 1 jaco status
    touch "${work:?}/load"
    outside python3 "$here/outside.py" load "$work/load" "$address" &
    client=$!
    outside python3 "$here/insert_rows.py" "$work/load" "$address" >"$work/rows" &
    writer=$!
    # Node 1 goes last, and takes the command with it. A process that entered it from outside would block its shutdown.
    on 1 systemd-run --quiet sh -c 'jaco node reboot --all --yes >/root/reboot.log 2>&1'
    boot_each_host_once
    says 'Rebooted node?, node?, node1' on 2 jaco node reboot --wait --timeout 2m
    rm "$work/load"
    wait $client
    wait $writer
    says '2 of 3?: recovering' on 1 cat /root/reboot.log
    echo "  the database acknowledged $(wc -l <"$work/rows") rows"
    [ -s "$work/rows" ]
    prints "$(wc -l <"$work/rows")" sql "select count(*) from rows where id in ($(paste -sd, "$work/rows"))"
    lacks 'not properly shut down' on 1 jaco logs rows/db
    lacks 'needs a reboot' on 1 jaco status
    on 1 jaco floating-ip remove "$address" >/dev/null
    on 1 jaco delete rows --wait >/dev/null
    on 1 jaco volume remove rows/tables --yes >/dev/null
    soon all_ready 1
}
