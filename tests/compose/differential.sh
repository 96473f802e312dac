# shellcheck shell=bash
# Runs a project under Docker Compose and under JACO, and compares what its programs and their clients observe.
: "${here:?}"
peer=$here/projects/ports/peer.py

compose() { on host2 env -C "$PWD" /var/cache/jaco-lab/sid/docker-compose --progress quiet "$@"; }

# compare PROJECT EXPECTED: `observe_PROJECT HOST` must print EXPECTED under both tools.
compare() {
    enter "$1"
    compose up --detach --pull never &
    jaco apply --quiet >/dev/null
    wait $!
    soon prints "$2" "observe_$1" host2
    soon prints "$2" "observe_$1" host1
    jaco stop "$1" --wait >/dev/null
    soon prints_nothing on host1 ss --no-header --listening --tcp --udp 'sport = 25 or ( sport >= 8000 and sport <= 8002 )'
    compose down --volumes --timeout 0
    jaco delete "$1" --wait >/dev/null
}

observe_ports() {
    local host port
    host=$(address "$1")
    {
        for port in 80 443 25 8000 8001 8002 8003; do echo "$port from outside: $(outside python3 "$peer" ask "$host" $port)"; done
        echo "UDP from outside: $(outside python3 "$peer" ask "$host" 8000 udp)"
        # Docker shows the network's gateway to a client on the host, and JACO the node's mesh address.
        for port in 25 8000 8001 8002; do
            echo "$port on loopback: $(on "$1" python3 "$peer" ask 127.0.0.1 $port | sed 's/^[0-9.]*$/open/')"
        done
    } | sed "s/ $(outside hostname -I | cut -d ' ' -f 1)$/ client/"
}

ports_open_on_the_same_addresses_and_show_the_client() {
    local host
    for host in host{1,2}; do on "$host" ip address add 198.51.100.1/32 dev lo; done
    compare ports "80 from outside: client
443 from outside: client
25 from outside: client
8000 from outside: client
8001 from outside: closed
8002 from outside: closed
8003 from outside: closed
UDP from outside: client
25 on loopback: open
8000 on loopback: open
8001 on loopback: open
8002 on loopback: closed"
}

observe_lifecycle() {
    on "$1" docker exec app sh -c 'sort /state/log; cat /hooks/greet; printenv SETTING'
    on "$1" docker inspect app --format '{{.HostConfig.CpuShares}} {{len .HostConfig.CapAdd}}'
    on "$1" docker inspect slow --format '{{.State.Health.Status}}'
    on "$1" docker inspect seed --format '{{.State.Status}}'
}

services_start_stop_and_find_each_other_in_the_same_way() {
    enter lifecycle
    git init --quiet
    git add hooks
    echo hooks >.gitignore
    compare lifecycle "app found lifecycle-store-1
app found store.lifecycle_back
app started after prepare
bridged found no store
seed ran
slow started
hello
shared
512 1
healthy
exited"
}

observe_engine() {
    local labeled='import json, socket
engine = socket.socket(socket.AF_UNIX)
engine.connect("/var/run/docker.sock")
engine.send(b"GET /containers/json HTTP/1.0\r\n\r\n")
containers = json.loads(engine.makefile().read().split("\n\n")[1])
print(*(one["Labels"]["com.docker.compose.service"] for one in containers if "traefik.enable" in one["Labels"]))'
    on "$1" docker exec client sh -c 'getent hosts server | tr -s " " | cut -d " " -f 1; python /peer.py ask fd00:28::10 8000
        head -c 3 /dev/sensor | wc -c; grep NoNewPrivs /proc/self/status | cut -f 2'
    on "$1" docker exec client python -c "$labeled"
    on "$1" docker exec included sh -c 'env | grep -c ^SETTING_'
    on "$1" sh -c 'docker ps -q --filter label=traefik.enable | xargs docker inspect --format "{{.HostConfig.LogConfig.Type}}"'
}

ipv6_devices_and_the_docker_socket_look_the_same() {
    enter engine
    cp "$peer" .
    # Three copies of this file would exceed the size limit of a compose file.
    seq --format "SETTING_%g=$(printf %0140d 0)" 600 >large.env
    compare engine "fd00:28::10
fd00:28::11
3
1
server
600
local"
}
