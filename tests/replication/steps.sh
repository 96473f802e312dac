# shellcheck shell=bash
# The steps that the cases are made of. The CLI and the client run outside the cluster.
: "${work:?} ${here:?} ${binaries:?}"
# The nodes that the CLI may use.
nodes=(host1 host2 host3)
declare -A addresses

jaco() {
    local host servers=
    for host in "${nodes[@]}"; do servers+=,${addresses[$host]}:7000; done
    outside "$binaries/jaco" --server "${servers#,}" "$@"
}

apply() { jaco apply --wait --quiet --timeout "$((3 * ${soon_timeout:?}))s" >/dev/null; }

# Polling more often would take CPU time from the nodes.
soon() {
    local end=$((SECONDS + soon_timeout))
    until "$@" 2>/dev/null; do
        ((SECONDS < end)) || { "$@"; return; }
        sleep "$((soon_timeout / 200)).3"
    done
}

form_cluster() {
    local host
    for host in "${nodes[@]}"; do addresses[$host]=$(address "$host"); done
    on host1 jaco cluster init -o json | sed -n '/^{/,$p' >"$work/cluster.json"
    JACO_TOKEN=$(jq -r .operator_token "$work/cluster.json")
    JACO_CA_FINGERPRINT=$(jq -r .ca_fingerprint "$work/cluster.json")
    export JACO_TOKEN JACO_CA_FINGERPRINT
    for host in host2 host3; do
        on "$host" jaco node join --peer "${addresses[host1]}:7000" --token "$(jaco -q node issue-join-token)" >/dev/null
    done
    soon all_are_ready
    floating_ip=${addresses[host1]%.*}.100
    soon jaco floating-ip add "$floating_ip" >/dev/null
}

all_are_ready() { prints 3 jq '[.nodes[] | select(.status == "ready" and .suffrage == "voter")] | length' <(jaco cluster status -o json); }
leader() { jaco cluster status -o json | jq -er '.leader | select(. != "")'; }

deploy() {
    cp jaco.yaml "$work/plain.yaml"
    apply
    outside python3 "$here/client.py" "$floating_ip" "${client_interval:?}" "${client_timeout:?}" >>"$work/acknowledged" &
    is_served
}

stop_client() { pkill --full "client.py ${floating_ip:-none} " --parent "$(pgrep --delimiter , --pgroup 0)"; }

# set_volumes PGDATA UPLOADS: writes the settings of both volumes to jaco.yaml.
set_volumes() { printf '%s\nvolumes:\n  pgdata: {%s}\n  ./uploads: {%s}\n' "$(<"$work/plain.yaml")" "$1" "$2" >jaco.yaml; }

# volume NAME FILTER: prints part of a replicated volume's entry in `volume list`.
volume() { jaco volume list -o json | jq -er --arg name "notes/$1" ".replicated[] | select(.volume == \$name) | $2"; }
primary() { volume "$1" '.copies[] | select(.role == "primary") | .host'; }
standby() { volume "$1" '.copies[] | select(.role == "standby") | .host'; }
states() { jaco volume list -o json | jq -r '[.replicated[].state] | join(" ")'; }
problems() { jaco status -o json | jq -r '.problems[].kind'; }
sql() { jaco exec notes/db psql --host localhost --username notes --tuples-only --no-align --command "$1"; }

# The client has had three notes and three uploads acknowledged that it sent after this call.
is_served() { soon has_writes_since "$EPOCHREALTIME"; }
has_writes_since() { awk -v since="$1" '$3 > since { n[$1]++ } END { exit n["notes"] < 3 || n["upload"] < 3 }' "$work/acknowledged"; }

# longest_pause KIND SINCE: prints the longest time without an acknowledgement that ended after SINCE.
longest_pause() {
    sort --key 4 "$work/acknowledged" |
        awk -v kind="$1" -v since="$2" '$1 == kind { if (last && $4 > since && $4 - last > max) max = $4 - last; last = $4 }
            END { printf "%.1f", max }'
}

# measure WHAT COMMAND…: reports how long the client's writes paused because of the command.
measure() {
    local since=$EPOCHREALTIME
    "${@:2}"
    is_served
    echo "  $1: notes paused for $(longest_pause notes "$since") s, uploads for $(longest_pause upload "$since") s (${label:?})"
}

has_every_write() {
    cp "$work/acknowledged" "$work/expected"
    soon read_back
    prints_nothing comm -23 <(awk '$1 == "notes" { print $2 }' "$work/expected" | sort) <(sort "$work/rows")
    prints_nothing comm -23 <(awk '$1 == "upload" { print $2 }' "$work/expected" | sort) <(sort "$work/files")
}

# Each upload contains its name, so an empty file counts as lost.
read_back() {
    sql 'SELECT body FROM notes' >"$work/rows" && jaco exec notes/web sh -c 'cat /app/uploads/n*[0-9]' >"$work/files"
}

is_whole() {
    soon all_are_ready
    soon prints 'in_sync in_sync' states
    is_served
    has_every_write
}

without() { mapfile -t nodes < <(printf '%s\n' host{1,2,3} | grep -vx "$1"); }
with_all() { nodes=(host1 host2 host3); }

# lose HOST FAULT REPAIR: the application works without the host, and the host is back in sync afterward.
lose() {
    without "$1"
    measure "$4" "$2" "$1"
    has_every_write
    "$3" "$1"
    soon all_are_ready
    with_all
    is_whole
}

print_diagnostics() {
    local host
    jaco --timeout 20s status
    jaco --timeout 20s volume list
    for host in host{1,2,3}; do
        echo "== $host"
        print_node "$host"
    done
}
