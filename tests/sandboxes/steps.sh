# shellcheck shell=bash
# The steps of the suite `sandboxes`. `host.sh` has the addresses of the world.
set -E

box() { jaco sandbox "$@"; }
within() { box exec "$1" sh -c "$2"; }
field() { box list -o json | jq -r --arg id "$1" ".sandboxes[] | select(.id == \$id) | .$2"; }
visit() { curl --silent --show-error --fail-with-body --max-time 10 --noproxy '*' --cacert ../root.crt "$@"; }
as() { JACO_TOKEN=$(cat "../$1.token") jaco --server "host${through:-2}:7000" "${@:2}"; }
remove_all() { box list -q | xargs --no-run-if-empty jaco sandbox remove; }

apply_the_templates() {
    jaco certificate authority --domains boxes.test >../root.crt
    apply
    for owner in ann ben; do jaco token issue --name $owner --role sandbox -q >../$owner.token; done
    soon says 'X-API-Key header is missing' visit --no-fail-with-body https://api.boxes.test/sandboxes
}

with_sdk() { SSL_CERT_FILE=$PWD/../root.crt E2B_DOMAIN=boxes.test E2B_API_KEY=e2b_$(cat ../ann.token) no_proxy='*' "$@"; }

commands_and_copies() {
    local id
    id=$(SECRET=hunter2 box create base -e SECRET -q)
    # shellcheck disable=SC2016 # They are the sandbox's variables.
    says 'user*/home/user*hunter2 set' within "$id" 'whoami; pwd; echo $SECRET $OF_TEMPLATE'
    says 'CapEff:*0000000000000000*NoNewPrivs:*1' within "$id" 'cat /proc/self/status'
    exits 7 'to stderr' within "$id" 'echo to stderr >&2; exit 7'
    says 5000000 bash -c "head -c 5000000 /dev/zero | jaco sandbox exec -i $id wc -c"
    says '24 80' box exec -t "$id" stty size
    exits 3 'executable missing not found' box exec "$id" missing
    exits 3 'only one user' box exec -u root "$id" true

    mkdir -p sent/deep && head -c 3000000 /dev/urandom >sent/deep/file
    box cp sent "$id:"
    box cp "$id:sent" returned
    cmp sent/deep/file returned/deep/file
    exits 1 'copy_failed*/etc/: Read-only*only /home/user and /tmp are writable' box cp greeting "$id:../../../../etc/new"
    exits 1 'copy_failed*No such file' box cp "$id:missing" .

    exits 3 'lifetime beyond 24h' box extend "$id" 25h
    says "$id runs on" box extend "$id" 2h
    says "$id has stopped" box stop "$id"
    exits 1 'sandbox_unavailable*has stopped' within "$id" true
    box remove "$id"
    exits 4 sandbox_not_found within "$id" true
    exits 4 'boxes/base, boxes/site' box create basis
    exits 3 'a sandbox template' jaco scale boxes/base 2
    says sandbox_create jaco audit --type sandbox_create -q
}

a_main_process_has_a_url_and_a_log() {
    local id token
    token=$(as ann sandbox create site --private -o json | jq -r .url_token) id=$(as ann sandbox list -q)
    refuses 'a URL token is required' visit "https://3000-$id.boxes.test/"
    soon says 'built for a sandbox' visit --location --cookie-jar /dev/null "https://3000-$id.boxes.test/?jaco_token=$token"
    refuses 'http-equiv="refresh"*Starting' visit -H 'Accept: text/html' "https://3001-$id.boxes.test/" -b "__Host-jaco_sandbox=$token"
    refuses 'access token' visit -H "X-Access-Token: $token" "https://49983-$id.boxes.test/files?path=site/index.html"
    refuses 'No space left' within "$id" 'dd if=/dev/zero of=/data/file bs=1M count=20'
    soon says 'the site starts' as ann sandbox logs "$id"
    box stop "$id"
    says 'the site starts' jaco logs boxes/site
    refuses 'was not found' visit "https://3000-$id.boxes.test/"
    box remove "$id"
}

owners_are_apart() {
    local id
    id=$(as ann sandbox create base -q)
    prints_nothing as ben sandbox list -q
    for words in "exec $id true" "logs $id" "extend $id 1m" "stop $id" "remove $id" "cp $id:.bashrc ."; do
        # shellcheck disable=SC2086 # They are several words.
        exits 4 sandbox_not_found as ben sandbox $words
    done
    exits 5 'only for itself' as ben sandbox create base --owner ann
    exits 5 'requires the viewer role' as ben status
    box remove "$id"
}

no_other_route_gets_the_keys() {
    mkdir -p ../thief
    echo 'services: {web: {image: "jaco.test/web:1", pull_policy: never}}' >../thief/compose.yaml
    echo '{deployment: thief, routes: [{domain: api.boxes.test, path: /v2, service: web, port: 80, tls: off}]}' >../thief/jaco.yaml
    (cd ../thief && refuses 'route_conflict*a dedicated domain' jaco apply)
}

twenty_at_once_give_three() {
    for attempt in $(seq 20); do through=$((attempt % 3 + 1)) as ben sandbox create base -q >"attempt-$attempt" 2>&1 & done
    wait
    test "$(as ben sandbox list -q | wc -l) $(cat attempt-* | grep --count 'ben already has 3 sandboxes')" = '3 17'
    jaco token revoke ben
    soon prints_nothing box list -q
}

# reaches ID ADDRESS…: prints those that answer. Each has a port.
reaches() { box exec -i -e RES_OPTIONS="timeout:2 attempts:1" "$1" python3 - "${@:2}" <reach.py; }
address_of() { within "$1" 'hostname -i' | cut -d ' ' -f 1; }

# Leaves their ids in ../on-host1 and so on. A new one goes to the node that has the fewest.
one_on_each_node() {
    local id
    for _ in 1 2 3; do
        id=$(box create site --ttl "$1" -q)
        echo "$id" >"../on-$(field "$id" host)"
    done
    test "$(box list -o json | jq '[.sandboxes[].host] | unique | length')" = 3
}

# A deployment of its own, whose templates are all on one node: pinned HOST [KEYS]
pinned() { write_pinned "$@" && (cd ../pinned && apply); }
write_pinned() {
    mkdir -p ../pinned
    local usual="image: 'python:3.11', pool: 0, constraints: ['node.hostname == $1'], ${2:-}"
    cat >../pinned/jaco.yaml <<YAML
deployment: pinned
sandboxes:
  templates:
    open: {$usual}
    listed: {$usual egress: [192.168.77.0/24, 198.51.100.0/24, 10.0.0.0/8, 128.0.0.0/1]}
YAML
}

# isolates HOST [KEYS]
isolates() {
    pinned "$@"
    local open neighbour listed offline closed
    open=$(box create open -q) neighbour=$(box create open -q) listed=$(box create listed -q) offline=$(box create open --offline -q)
    within "$neighbour" 'python3 -m http.server 8099 --bind :: >/dev/null 2>&1 &'
    soon says :8099 reaches "$neighbour" "$(address_of "$neighbour"):8099"
    closed=(
        "$(address_of "$neighbour")":{8099,49983} gateway:8099 169.254.7.7:8099 192.168.78.9:8099
        "$(getent ahostsv4 host1 | awk 'NR == 1 { print $1 }')":{8099,7000} "$(getent ahostsv4 host2 | awk 'NR == 1 { print $1 }')":{8099,80}
        10.243.0.{1,2,3}:{654,8099} web.boxes:80 web.boxes.jaco.internal:80
    )
    for address in $(jaco network inspect boxes/default -o json | jq -r '.subnets[].replicas[]'); do closed+=("$address:80"); done
    local all=("${closed[@]}" {203.0.113.9,198.51.100.9,192.168.77.9,public.test}:8099 name:public.test)
    prints '203.0.113.9:8099 198.51.100.9:8099 public.test:8099 name:public.test' reaches "$open" "${all[@]}"
    prints '203.0.113.9:8099 198.51.100.9:8099 192.168.77.9:8099' reaches "$listed" "${all[@]}"
    prints_nothing reaches "$offline" "${all[@]}"
    lacks eth0 within "$open" 'cat /proc/net/if_inet6 2>/dev/null || true'
    remove_all
}

every_node_isolates() {
    isolates host1
    isolates host2
    jaco delete pinned --wait
}

gvisor_or_nothing() {
    write_pinned host2 'runtime: runsc,'
    (cd ../pinned && refuses 'rollout_aborted*host2: Docker on this node has no runtime runsc' apply)
    exits 1 'host2: Docker on this node has no runtime runsc' box create open
    soon says 'cannot start sandboxes from template pinned/open' jaco status
    sed -i 's/constraints: [^]]*],//' ../pinned/jaco.yaml
    (cd ../pinned && apply)
    local id
    id=$(box create open -q)
    test "$(field "$id" host)" = host1
    says gVisor within "$id" dmesg
    says '24 80' box exec -t "$id" stty size
    box remove "$id"
    isolates host1 'runtime: runsc,'
    jaco delete pinned --wait
}

floods_stay_inside() {
    pinned host1 'memory: 128m, processes: 64,'
    local wild quiet free
    wild=$(box create open -q) quiet=$(box create open -q)
    says 'Resource temporarily unavailable' box exec -i "$wild" python3 - <forks.py
    exits 137 'filled 128 MiB of memory' box exec "$wild" python3 -c 'all = [bytearray(b"x") * 10**7 for _ in range(100)]'
    for folder in /home/user /tmp /var/tmp /dev/shm; do
        refuses 'No space left' within "$wild" "cat /dev/zero >$folder/file || { rm $folder/file; false; }"
    done
    refuses 'Read-only' within "$wild" 'touch /file'
    refuses 'Permission denied' within "$wild" 'echo into the log >/proc/1/fd/1'
    # Its reader takes a little, and then nothing. Through host2 it crosses the mesh.
    timeout 4 jaco --server host2:7000 --token "$(jaco token issue --name flood --role deployer -q)" sandbox exec "$wild" yes |
        { head -c 1000000 >/dev/null; free=$(within "$quiet" 'echo fine') && test "$free" = fine && sleep 4; } || test "${PIPESTATUS[1]}" = 0
    soon lacks yes within "$wild" 'ps -eo comm'
    says running field "$wild" state
    remove_all
    jaco delete pinned --wait
}

a_restart_keeps_it_and_a_dead_node_is_named() {
    soon says user within "$(cat ../on-host2)" whoami
    soon exits 1 'sandbox_unavailable*on node host3, which' within "$(cat ../on-host3)" true
    soon says unreachable field "$(cat ../on-host3)" state
}

that_of_the_dead_node_has_stopped() { soon says 'container exited because' field "$(cat ../on-host3)" reason; }

let_them_expire() {
    for host in 1 2 3; do box extend "$(cat ../on-host$host)" 8s; done
}

no_used_container_is_here() { prints_nothing docker ps --all --quiet --filter "label=jaco.sandbox=$(cat "../on-$HOSTNAME")"; }

it_ends_here_all_the_same() {
    prints running docker ps --format '{{.State}}' --filter "label=jaco.sandbox=$(cat "../on-$HOSTNAME")"
    soon no_used_container_is_here
}

nothing_is_left_here() {
    soon prints_nothing docker ps --all --quiet --filter label=jaco.sandboxes-of
    soon prints_nothing docker network ls --quiet --filter label=jaco.sandboxes-of
    soon lacks 'a range of its egress' nft list table inet jaco
    lacks 'the internet' nft list table inet jaco
    soon lacks :654 ss --listening --tcp --numeric
}
