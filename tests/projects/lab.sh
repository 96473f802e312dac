# shellcheck shell=bash
# Functions for suites that run projects on a lab, with the CLI outside of it.
: "${here:?}"
binaries=$(readlink -f "${JACO_BIN_DIR:-$here/../../target/debug}")
export soon_timeout=60
# shellcheck source=tests/projects/common.sh
. "$here/../projects/common.sh"

lab() { "$binaries/jaco-lab" "$@"; }
on() { lab exec "$1" "${@:2}"; }
outside() { lab exec switch "$@"; }
address() { lab status | awk -v host="$1" '$1 == host { print $2 }'; }
jaco() { outside "$binaries/jaco" --server "$server" "$@"; }

load_images() {
    local host loads=()
    for host in "${@:2}"; do
        on "$host" docker load --quiet --input "$1" >/dev/null &
        loads+=($!)
    done
    wait "${loads[@]}"
}

# enter PROJECT: makes it the current directory and deployment.
enter() {
    name=$1
    cd "$work/$1"
}

finish() {
    local code=$?
    trap - ERR
    set +e
    if ((code != 0)); then
        { jaco --timeout 10s status; jaco --timeout 10s logs "$name" --tail 20; } 2>&1 | cut -c 1-300
        echo "test ${case:-setup} ... FAILED"
        while [ -n "${JACO_PAUSE:-}" ] && [ -e "$work/cluster.json" ]; do sleep 1; done
    fi
    lab down
    rm -rf "$work"
}

# start_lab PROJECTS SIZE HOST…: starts the hosts, loads the images on those named, and creates a cluster on host1.
start_lab() {
    work=$(mktemp -d -p /var/tmp "jaco-$JACO_LAB.XXXXXX")
    trap finish EXIT
    cp -r "$1/." "$work"
    lab down
    lab up "$2" >/dev/null
    load_images "$("$here/../images/make")" "${@:3}"
    server=$(address host1):7000
    on host1 jaco cluster init -o json | sed -n '/^{/,$p' >"$work/cluster.json"
    JACO_TOKEN=$(on host1 jaco token issue --name tests --allow-privileged -q)
    JACO_CA_FINGERPRINT=$(jq -r .ca_fingerprint "$work/cluster.json")
    export JACO_TOKEN JACO_CA_FINGERPRINT
}

run_cases() {
    echo "ready after $SECONDS s"
    for case in $JACO_CASES; do
        started=$SECONDS
        "${case#*::}"
        echo "test $case ... ok ($((SECONDS - started)) s)"
    done
}
