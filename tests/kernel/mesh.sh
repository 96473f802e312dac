# shellcheck shell=bash
# The case of guest.sh about the kernel's WireGuard. It adds a second node, in namespaces and without systemd.

# on NODE COMMAND…
on() {
    if (($1 == 1)); then "${@:2}"; else nsenter --target "$node2" --mount --net --uts "${@:2}"; fi
}

add_second_node() {
    unshare --mount --net --uts sleep infinity &
    node2=$!
    soon prints sleep cat "/proc/$node2/comm"
    ip link set gateway netns "$node2"
    on 2 bash -e <<'END'
hostname node2
ip link set lo up
ip link set gateway name eth0 up
ip address add 10.97.0.2/24 dev eth0
ip route add default via 10.97.0.254
mount -t tmpfs run /run
mount -t sysfs sys /sys
mount -t cgroup2 cgroup2 /sys/fs/cgroup
mount -t securityfs security /sys/kernel/security
for directory in /var/lib/{docker,containerd,jaco}; do mount --bind "$(mktemp -d -p /var/tmp)" $directory; done
dockerd --exec-opt native.cgroupdriver=cgroupfs &>/var/tmp/dockerd2.log &
END
    soon on 2 sh -c 'tar -C /test/image -c . | docker import - jaco.test/busybox:1'
    on 2 sh -c 'jacod >/var/tmp/jacod2.log 2>&1 & echo $! >/var/tmp/jacod2.pid'
    soon on 2 jaco cluster status >/dev/null
    on 2 sh -c "$(jaco node issue-join-token | grep -o 'jaco node join.*')" >/dev/null
    soon both_are_ready
}

both_are_ready() { prints 2 sh -c 'jaco node list | grep -c READY'; }

# Each node runs one service, which responds with its name.
deploy_mesh() {
    local node
    mkdir /test/mesh
    echo services: >/test/mesh/compose.yml
    printf 'deployment: mesh\nroutes:\n' >/test/mesh/jaco.yaml
    for node in 1 2; do
        cat >>/test/mesh/compose.yml <<END
  web$node:
    image: jaco.test/busybox:1
    pull_policy: never
    init: true
    command: [sh, -c, 'echo web$node >/index.html; exec httpd -f -p 8080 -h /']
    ports: ["800$node:8080"]
    deploy: {placement: {constraints: [node.hostname == node$node]}}
END
        echo "  - {domain: web$node.test, service: web$node, port: 8080, tls: off}" >>/test/mesh/jaco.yaml
    done
    jaco apply /test/mesh --wait --timeout 10m --quiet
}

# forwards NODE OTHER: the ingress, the published port and the DNS of NODE all lead to the replica on OTHER.
forwards() {
    local curl=(on "$2" curl -fsS --max-time 20)
    prints "web$2" "${curl[@]}" -H "Host: web$2.test" "10.97.0.$1" &&
        prints "web$2" "${curl[@]}" "10.97.0.$1:800$2" &&
        prints "web$2" on "$1" docker exec "mesh-web$1-0" timeout 20 wget -qO- "web$2:8080"
}

# forwards_until NODE OTHER COMMAND…: no request fails until the command succeeds, nor directly afterward.
forwards_until() {
    local rounds=1 end=$((SECONDS + ${soon_timeout:?}))
    until "${@:3}" 2>/dev/null; do
        forwards "$1" "$2"
        ((SECONDS < end)) || "${@:3}"
        rounds=$((rounds + 1))
    done
    forwards "$1" "$2"
    echo "  node$1 forwarded all $((3 * rounds)) requests until: ${*:3}"
}

table_is_older_than() { (($(curl -sS -o /dev/null -w '%header{jaco-table-age}' "10.97.0.$1/.well-known/jaco/health") > $2)); }

remote_replicas_are_served_while_the_daemon_hangs() {
    local node hung
    jaco delete limits --wait --timeout 10m >/dev/null
    add_second_node
    deploy_mesh
    for node in 1 2; do
        says wireguard on $node ip -details link show jaco0
        soon forwards $node $((3 - node))
    done

    # The leader keeps running, and treats the other node as failed.
    hung=$(</var/tmp/jacod2.pid)
    kill -STOP "$hung"
    forwards_until 2 1 says 'node2*DOWN' jaco node list
    forwards_until 2 1 table_is_older_than 2 40
    kill -CONT "$hung"
    forwards_until 2 1 both_are_ready

    # The systemd watchdog replaces the leader's daemon.
    hung=$(systemctl show --value -p MainPID jaco)
    kill -STOP "$hung"
    forwards_until 1 2 test ! -d "/proc/$hung"
    forwards_until 1 2 both_are_ready
}
