# Boots Debian hosts with systemd as process 1, each in namespaces of its own. Needs root, $roots from make-roots, and $work, a folder
# for their disks.
# Host N is `nodeN` at $net.N. The switch between them has its own network, in which the clients and servers of the tests run.

net=10.96.0
switch=jaco-systemd-$$
host_environment=(env -i PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin HOME=/root LANG=C.UTF-8)

start_switch() {
    ip netns add $switch
    # Without its own MAC address, a bridge takes that of a port, and changes it when that host is powered off.
    outside sh -ec "ip link set lo up; ip link add br0 address 02:00:0a:60:00:fe type bridge; ip address add $net.254/24 dev br0; ip link set br0 up"
    outside sysctl -qwe net.bridge.bridge-nf-call-iptables=0 net.ipv4.tcp_tw_reuse=1
}

outside() { ip netns exec $switch "$@"; }

# The cgroups of all hosts, in every hierarchy of the machine.
cgroups() {
    if [ -e /sys/fs/cgroup/cgroup.controllers ]; then echo /sys/fs/cgroup/$switch; else echo /sys/fs/cgroup/unified/$switch; fi
}

# boot N [SUITE]: powers a host on. Without SUITE it boots its kept disk.
boot() {
    local disk=$work/node$1
    [ -z "${2:-}" ] || { mkdir -p "$disk"/{upper,work,root,docker,containerd} && ln -s "$roots/$2" "$disk/lower"; }
    outside ip link delete "port$1" 2>/dev/null || true
    ip netns add "$switch-$1"
    outside ip link add "port$1" master br0 up type veth peer name eth0 address "02:00:0a:60:00:0$1" netns "$switch-$1"
    ip netns exec "$switch-$1" sh -ec "ip link set lo up; ip address add $net.$1/24 dev eth0; ip link set eth0 up; ip route add default via $net.254"
    mkdir -p "$(cgroups)/$1-$((++boots))"
    (
        echo $BASHPID >"$(cgroups)/$1-$boots/cgroup.procs"
        exec nsenter --net="/run/netns/$switch-$1" unshare --mount --uts --ipc --pid --cgroup --fork --kill-child "$here/init" "$disk"
    ) </dev/null >>"$disk/console" 2>&1 &
    echo $! >"$disk/keeper"
    disown
    soon on "$1" test -S /run/systemd/private
    ip netns delete "$switch-$1"
    on "$1" systemctl is-system-running --wait >/dev/null || true
}

# Process 1 of a host, as the machine numbers it.
init_of() {
    local keeper
    keeper=$(cat "$work/node$1/keeper") && grep -qsaF "$work/node$1" "/proc/$keeper/cmdline" && tr -d ' ' <"/proc/$keeper/task/$keeper/children" | grep .
}

is_off() { ! init_of "$1" >/dev/null 2>&1; }

# on N COMMAND…: runs a command as root on a host.
on() { nsenter --target "$(init_of "$1")" --mount --uts --ipc --net --pid "${host_environment[@]}" "${@:2}"; }

power_cut() { is_off "$1" || kill -KILL "$(init_of "$1")"; soon is_off "$1"; }

stop_all() {
    local disk
    for disk in "$work"/node?; do [ ! -d "$disk" ] || power_cut "${disk: -1}" || true; done
    ip netns pids $switch 2>/dev/null | xargs --no-run-if-empty kill
    ip netns list | grep -oE "^$switch(-[0-9])?\\b" | xargs --no-run-if-empty -n 1 ip netns delete
    find "$(cgroups)" -depth -type d -delete 2>/dev/null || true
}

# Programs that were built on Debian 13 need a newer glibc than Debian 12 has.
oldest_debian() { if grep -q '^12\.' /etc/debian_version; then echo bookworm; else echo trixie; fi; }
