# shellcheck shell=bash
# Runs projects that depend on being on one machine, on three nodes.
: "${here:?}"
peer=$here/projects/ports/peer.py

are_ready() { prints 3 jq '[.nodes[] | select(.status == "ready")] | length' <(jaco cluster status -o json); }

form_cluster() {
    local host
    ! are_ready 2>/dev/null || return 0
    load_images "$("$here/../images/make")" host3
    for host in host2 host3; do
        on $host jaco node join --peer "${server:?}" --token "$(jaco -q node issue-join-token)" >/dev/null
    done
    soon are_ready
}

with_products() {
    form_cluster
    on host3 docker image inspect traefik:3 &>/dev/null || load_images "$("$here/../images/make" products)" host{1,2,3}
}

node_of() { replicas "$1" host | tr ' ' '\n' | sort -u | xargs; }
fetch() { outside curl --silent --show-error --fail --noproxy '*' --max-time 20 "$@"; }

a_rollout_drains_direct_connections_and_a_wide_range_is_forwarded() {
    local client host own other slow
    form_cluster
    enter range
    cp "$peer" .
    says 'hidden for IPv6 clients and on nodes without a replica' apply
    client=$(outside hostname -I | cut -d ' ' -f 1)
    host=$(node_of web)
    own=$(address "$host")
    other=$(address "$([ "$host" = host1 ] && echo host2 || echo host1)")
    soon prints "$client" outside python3 "$peer" ask "$own" 8000
    # This also shows that the mesh works, although the range includes its port.
    soon says 10.243. outside python3 "$peer" ask "$other" 8000
    prints "$client" outside python3 "$peer" ask "$own" 55000 udp

    # The old container answers only after its replacement has started, and dies at once on SIGTERM.
    outside python3 "$peer" ask "$own" 8000 slow >slow.txt &
    slow=$!
    outside python3 "$peer" hammer "$own" 8000 >failures.txt &
    apply -e ROUND=2 >/dev/null 2>&1
    touch stop
    wait $slow $!
    prints "$client" cat slow.txt
    prints_nothing cat failures.txt
    jaco delete range --wait >/dev/null
}

the_first_project_keeps_a_loopback_port() {
    local host
    form_cluster
    enter loopback
    apply >/dev/null 2>&1
    for host in host{1,2,3}; do
        soon says compose.yaml on "$host" curl --silent --noproxy '*' 127.0.0.1:80
        says 404 outside curl --silent --include --noproxy '*' "$(address "$host"):80"
    done
    echo 'deployment: second' >jaco.yaml
    says 'port 80 of web: not published' apply
    prints '[]' jq --compact-output '.ports // []' <(jaco get replica second-web-0 -o json)
    jaco delete second --wait >/dev/null
    jaco delete loopback --wait >/dev/null
}

pre_start_steps_finish_before_their_service_starts() {
    form_cluster
    enter steps
    apply >/dev/null 2>&1
    prints 'migrated 1 by 1000 started 1' inside web 'xargs </data/log'
    apply -e ROUND=2 >/dev/null 2>&1
    refuses web-pre-start-2 apply -e ROUND=3 -e RESULT=false
    prints 'migrated 1 by 1000 started 1 migrated 2 by 1000 started 2' inside web 'head -n 4 /data/log | xargs'
    prints 2 inside web 'printenv ROUND'
    jaco delete steps --wait >/dev/null
}

# Prints whether each node relays for a client with a public address.
relays() {
    local number
    for number in 1 2 3; do
        outside python3 "$here/projects/mail/relay.py" "$(address host$number)" 203.0.113.9
        outside python3 "$here/projects/mail/relay.py" "2001:db8::$number" 2001:db8::9
    done | sort | uniq -c | xargs
}

postfix_relays_for_no_stranger_on_any_node() {
    local number
    with_products
    outside sh -ec 'sysctl -qw net.ipv6.conf.br0.disable_ipv6=0; ip address add 2001:db8::9/64 dev br0 nodad
        ip address add 203.0.113.9/32 dev br0'
    for number in 1 2 3; do
        on host$number sh -ec "sysctl -qw net.ipv6.conf.eth0.disable_ipv6=0; ip address add 2001:db8::$number/64 dev eth0 nodad"
    done
    enter mail
    says 'closed for IPv6 clients and on nodes without a replica' apply
    soon prints '5 closed 1 denied' relays
    says 'closed on nodes without a replica' apply -e IPV6=true
    soon prints '4 closed 2 denied' relays
    # Through the proxy, it is an open relay.
    printf 'deployment: mail\nservices: [{name: postfix, keep_client_address: false}]\n' >jaco.yaml
    apply >/dev/null 2>&1
    soon prints '6 relayed' relays
    jaco delete mail --wait >/dev/null
}

traefik_serves() {
    local host site
    for host in "$@"; do
        for site in one two other; do prints "$site" fetch --header "Host: $site.test" "http://$(address "$host")/name" || return; done
    done
}

traefik_finds_its_services_in_two_projects_and_fails_over_with_them() {
    local host survivors
    with_products
    jaco network create edge >/dev/null
    enter traefik
    apply >/dev/null 2>&1
    enter behind-traefik
    apply >/dev/null 2>&1
    soon traefik_serves host{1,2,3}
    enter loopback
    echo '{deployment: routed, routes: [{domain: a.test, service: web, port: 8000, tls: "off"}]}' >routed.yaml
    says 'a route hides the client address' jaco apply routed.yaml --dry-run
    enter behind-traefik
    host=$(node_of other)
    mapfile -t survivors < <(printf '%s\n' host{1,2,3} | grep -vx "$host")
    server=$(address "${survivors[0]}"):7000
    lab kill "$host"
    soon traefik_serves "${survivors[@]}"
    lab boot "$host"
    soon are_ready
    jaco delete behind-traefik --wait >/dev/null
    jaco delete traefik --wait >/dev/null
}

# store_NAME URL TEXT writes through the application, and read_NAME URL prints what it has.
store_wordpress() {
    fetch "$1/wp-admin/install.php?step=2" --data "weblog_title=$2&user_name=admin&admin_email=admin@shop.test" \
        --data 'admin_password=secret&admin_password2=secret&pw_weak=1' >/dev/null
}
read_wordpress() { fetch "$1/?rest_route=/"; }
store_gitea() {
    inside gitea 'HOME=/data USER=git setpriv --reuid git --regid git --clear-groups gitea admin user create --username ann \
        --password secret-enough --email ann@shop.test --must-change-password=false' >/dev/null || true
    fetch --user ann:secret-enough "$1/api/v1/user/repos" --json "{\"name\": \"$2\", \"auto_init\": true}" >/dev/null
}
read_gitea() { fetch "$1/ann/precious/raw/README.md"; }
store_radicale() {
    fetch --user ann:x --request PUT "$1/ann/people/" --header 'Content-Type: text/vcard' \
        --data-binary $'BEGIN:VCARD\r\nVERSION:3.0\r\nUID:1\r\nN:;;;;\r\nFN:'"$2"$'\r\nEND:VCARD\r\n' >/dev/null
}
read_radicale() { fetch --user ann:x "$1/ann/people/"; }

# keeps_data NAME PORT VOLUME…: the data survives an update, and a restore of a backup into new volumes.
keeps_data() {
    local volume url
    with_products
    url=http://$(address host3):$2
    enter "$1"
    apply --quiet >/dev/null
    soon "store_$1" "$url" precious
    apply --quiet -e ROUND=2 >/dev/null
    soon says precious "read_$1" "$url"
    for volume in "${@:3}"; do jaco volume backup "$1/$volume" "$volume.tar.gz" >/dev/null; done
    jaco delete "$1" --wait >/dev/null
    for volume in "${@:3}"; do jaco volume remove "$1/$volume" >/dev/null; done
    apply --quiet >/dev/null
    for volume in "${@:3}"; do jaco volume restore "$1/$volume" "$volume.tar.gz" >/dev/null; done
    soon says precious "read_$1" "$url"
    jaco delete "$1" --wait >/dev/null
}

wordpress_keeps_its_data() { keeps_data wordpress 8080 wordpress db; }
gitea_keeps_its_data() { keeps_data gitea 3000 ./gitea; }
radicale_keeps_its_data() { keeps_data radicale 5232 data; }
