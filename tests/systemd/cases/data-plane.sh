# shellcheck shell=bash
# The cases about the data plane. They restart, kill and upgrade the daemon of node 3, which has the tarball.

data_planes() { on "$1" pgrep --count --exact jaco-data-plane || true; }
public_ports() { on "$1" ss -Hltn '( sport = 80 or sport = 443 )'; }

# Postgres and a WebSocket server on node 1, so that their connections through node 3 also cross the mesh.
deploy_long_connections() {
    on 1 docker load --quiet <"$("${here:?}/../images/make")" >/dev/null
    mkdir "${shared:?}/long"
    cp "$here/long_connections.py" "$shared/long"
    cat >"$shared/long/compose.yml" <<'END'
services:
  db:
    image: postgres:15
    pull_policy: never
    environment: {POSTGRES_PASSWORD: secret}
    ports: ["5432:5432"]
    # The image's anonymous volume would outlive the deployment, and end up in the backups of later cases.
    tmpfs: [/var/lib/postgresql/data]
    healthcheck: {test: [CMD, pg_isready, --host, 127.0.0.1], interval: 1s, retries: 60}
    deploy: {placement: {constraints: [node.hostname == node1]}}
  chat:
    image: python:3.11
    pull_policy: never
    stop_signal: SIGKILL
    command: [python3, /long_connections.py, serve]
    volumes: ["./long_connections.py:/long_connections.py:ro"]
    deploy: {placement: {constraints: [node.hostname == node1]}}
END
    echo '{deployment: long, routes: [{domain: chat.test, service: chat, port: 8080, tls: off}]}' >"$shared/long/jaco.yaml"
    on 1 jaco apply /shared/long --wait -q >/dev/null
}

# One psql session runs a query five times a second until the load ends. It must have one backend throughout.
keep_psql_open() {
    local backends
    backends=$(
        while [ -e "${work:?}/long" ]; do echo 'select pg_backend_pid();' && sleep 0.2; done |
            on 1 docker run --rm --interactive --network host --env PGPASSWORD=secret postgres:15 \
                psql --host "${net:?}.3" --username postgres --no-align --tuples-only --set ON_ERROR_STOP=1
    ) || return
    echo "  one psql session ran $(wc -l <<<"$backends") queries" >&2
    [ "$(sort -u <<<"$backends" | wc -l)" = 1 ] && (($(wc -l <<<"$backends") > 20))
}

# The daemon is ready before its userspace mesh is. Without this wait, a series of restarts would be one long outage.
websocket_echoes() { rm -f "$work/long-echoed" && soon test -e "$work/long-echoed"; }

# The second restart arrives when the new daemon has its signal handlers, but is not ready yet.
restart_twice() {
    on 3 timeout 30 bash -e <<'END'
systemctl restart --no-block jaco
until [ "$(systemctl is-active jaco)" = activating ]; do :; done
caught_signals() { awk '/SigCgt/ { print $2 }' "/proc/$(systemctl show --value -p MainPID jaco)/status"; }
until mask=$(caught_signals 2>/dev/null) && ((0x$mask & 0x4000)); do :; done
systemctl restart jaco
END
}

restart_kill_and_upgrade() {
    local first invocation
    first=$(on 3 pgrep --exact jaco-data-plane)
    for _ in $(seq 20); do
        on 3 systemctl restart jaco
        websocket_echoes
    done
    restart_twice
    websocket_echoes
    for _ in $(seq 5); do
        soon all_ready 3
        invocation=$(on 3 systemctl show --value -p InvocationID jaco)
        on 3 systemctl kill --signal KILL --kill-who main jaco
        soon lacks "$invocation" on 3 systemctl show --value -p InvocationID jaco
        soon unit_is 3 jaco.service ActiveState active
        websocket_echoes
    done
    prints "$first" on 3 pgrep --exact jaco-data-plane
    soon all_ready 3
    says "to ${next:?}" on 3 jaco self-upgrade --url "${releases:?}/same-level"
    prints 2 data_planes 3
    says 'jaco_data_plane_draining 1' on 3 curl -fsS localhost:7002/metrics
    soon says 'draining this one' on 3 journalctl -u jaco SUBSYSTEM=data_plane
}

restarts_kills_and_an_upgrade_drop_no_connection() {
    local psql websocket
    release same-level "$next" "$FEATURE_LEVEL" tar
    deploy_long_connections
    touch "$work/long"
    keep_psql_open &
    psql=$!
    outside python3 "$here/long_connections.py" chat "$work/long" "$net.3" &
    websocket=$!
    soon says :5432 on 3 ss -Htn state established sport 5432
    websocket_echoes
    under_load restart_kill_and_upgrade
    rm "$work/long"
    wait $psql
    wait $websocket
    soon prints 1 data_planes 3
    on 1 jaco delete long --wait >/dev/null
    says "to $VERSION" on 3 jaco self-upgrade --url "$releases/this" --allow-downgrade
    soon all_ready 3
}

the_data_plane_has_its_own_user_and_is_replaced_if_it_is_killed() {
    local host pid path user as_user
    for host in 1 2; do
        pid=$(on $host pgrep --exact jaco-data-plane)
        user=$(on $host ps -o uid= -p "$pid" | tr -d " ")
        as_user=(setpriv --reuid "$user" --regid "$user" --clear-groups)
        lacks "$(on $host stat -c %g /run/docker.sock)" on $host grep Groups "/proc/$pid/status"
        on $host "${as_user[@]}" test -r /etc/resolv.conf
        for path in /run/docker.sock /run/jaco/jaco.sock /var/lib/jaco; do
            exits 1 '' on $host "${as_user[@]}" test -r $path -o -w $path -o -x $path
        done
        on $host kill -KILL "$pid"
        says hello outside curl -fsS -H 'Host: shop.test' "$net.$host"
        soon prints 1 data_planes $host
    done
}

stopping_the_unit_closes_the_ports() {
    local host
    for host in 1 3; do
        on $host systemctl stop jaco.socket jaco.service
        prints 0 data_planes $host
        prints '' public_ports $host
        on $host systemctl start jaco
        # Between a crash and the automatic restart, there is no daemon that could stop the data plane.
        on $host sh -ec 'systemctl kill --signal KILL --kill-who main jaco; systemctl stop jaco.socket jaco.service'
        soon prints '' public_ports $host
        on $host systemctl start jaco
        soon serves_again $host
    done
}
