# shellcheck shell=bash
# Provides three hosts of the lab as nodes. They share a kernel without DRBD, so a stand-in stores their copies.
: "${work:?} ${here:?} ${binaries:?}"
export JACO_LAB=${JACO_LAB:-replication}
export label='namespaces, stand-in for DRBD' soon_timeout=90 client_interval=0.1 client_timeout=5

lab() { "$binaries/jaco-lab" "$@"; }
on() { lab exec "$1" "${@:2}"; }
outside() { lab exec switch "$@"; }
address() { lab status | awk -v host="$1" '$1 == host { print $2 }'; }

start_stand_in() {
    on "$1" "$binaries/jaco-drbd-lab" stand-in "$work/volumes" &>>"$work/$1.log" &
    soon on "$1" test -S /run/jaco/replication.sock
}

start_nodes() {
    local host images loads=()
    lab down
    lab up 3 >/dev/null
    images=$("$here/../images/make")
    for host in host{1,2,3}; do
        on "$host" docker load --quiet --input "$images" >/dev/null &
        loads+=($!)
        start_stand_in "$host"
    done
    wait "${loads[@]}"
}

stop_nodes() { lab down; }
power_off() { lab kill "$1"; }
power_on() { lab boot "$1" && start_stand_in "$1"; }
isolate() { lab isolate "$1"; }
reconnect() { lab heal; }
kill_daemon() { lab restart "$1"; }

print_node() {
    tail -n 10 "$work/$1.log"
    tail -n 40 "$(lab status | sed -n 's/^lab in \([^,]*\),.*/\1/p')/hosts/$1/log/jacod.log"
}
