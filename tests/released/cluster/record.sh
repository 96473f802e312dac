# shellcheck shell=bash
# Records what a release shows of its cluster, and compares today's answers with that.

# shown ARGUMENT…: records the answer of a command.
shown() { jaco -o json "$@" | jq -c --arg command "$*" '{$command, answer: .}' >>shown.jsonl; }

record() {
    local deployment revision
    shown cluster status
    shown node list
    shown token list
    shown audit
    shown get routes
    shown get replicas
    shown get deployments
    for deployment in shop archive; do
        shown history $deployment
        for revision in $(jaco history $deployment -q); do shown get deployment $deployment --revision "$revision"; done
    done
    if ((LEVEL >= 5)); then
        shown cluster settings
        shown secret list
        shown registry list
        shown network list
        shown certificate list
        shown certificate authority
        shown node label host2
    fi
    if ((LEVEL >= 6)); then
        shown job list shop
        shown job list shop/report
        shown rollout status shop
    fi
    if ((LEVEL >= 7)); then
        shown get deployment wiki
        shown get deployment blog
        shown volume list
        shown image list
        shown alert list
        shown sandbox list
        shown backup status
        record_logs_and_usage
    fi
}

# Nodes keep these outside the store, so they are in no backup.
record_logs_and_usage() {
    local now
    stored_lines >logs.jsonl
    says 'release one stärts*release two stärts' cat logs.jsonl
    # The current step of the history is still being written.
    now=$((EPOCHSECONDS / 10 * 10))
    date --utc +%FT%TZ --date @$((now - 300)) >usage.since
    date --utc +%FT%TZ --date @$((now - 20)) >usage.until
    stored_usage >usage.jsonl
    says '"host3","quantity":"memory_bytes"' cat usage.jsonl
}

stored_lines() { shifted jaco logs blog --grep stärts -o json | jq -c '{ts, host, replica_id, revision, stream, line}'; }

# Since version 1.7, jq prints 1.0 as 1 only after arithmetic.
stored_usage() {
    shifted jaco top --since "$(cat usage.since)" --until "$(cat usage.until)" -o json |
        jq -c '.curves[] | {kind, name, quantity, means: (.means - [null] | map(. + 0)), peak: (.peak | if . then . + 0 else . end)}'
}

# lost_lines FILE COMMAND: prints the lines of the file that the command does not print today.
lost_lines() { "$2" | sort | comm -13 - <(sort "$1"); }

# stored_part COMMAND: a program of jq that takes from an answer what was stored, and leaves out what is observed or counted from the clock.
stored_part() {
    case $1 in
        'cluster status') echo '{cluster_id, cluster_name}' ;;
        'node list') echo '.nodes | map({hostname, address, grpc_address, suffrage})' ;;
        'get replicas') echo 'map({id, deployment, service, index, host, image, revision})' ;;
        'volume list') echo '.volumes | map({volume, host, engine_name, generation, kind})' ;;
        'image list') echo '.images | map({image, digest, source, architectures})' ;;
        'backup status') echo '{repository, node, tasks, volumes}' ;;
        'alert list') echo '{targets, silences}' ;;
        'sandbox list') echo '.sandboxes | map(del(.state, .reason))' ;;
        *) echo . ;;
    esac
}

# The same for a cluster that was restored 100 days later. A restore leaves the nodes with their subnets behind, and the certificates of
# the internal authority last 30 days. Previews, sandboxes and silences have expired.
# It prints nothing for a command that is all about nodes.
restored_part() {
    case $1 in
        'node '* | 'get replicas' | 'volume list' | 'sandbox list') ;;
        'alert list') echo '{targets}' ;;
        'backup status') echo '{repository}' ;;
        'get routes') echo 'map(select(.deployment != "wiki--pr-1") | del(.hosts))' ;;
        # A backup file has no images, so the blog cannot start.
        'get deployments') echo 'map(select(.preview | not) | del(select(.name == "blog").status))' ;;
        'get deployment blog') echo 'del(.status)' ;;
        'job list '*) echo 'del(.runs[]?.host, .jobs[]?.runs[].host)' ;;
        'network list') echo 'del(.used_blocks, .networks[].subnets) | .networks |= map(select(.name != "wiki--pr-1/default"))' ;;
        'certificate list') echo 'map(if .domain == "shop.lan" then del(.not_after, .last_renewal_at, .next_attempt_at, .serial) else . end)' ;;
        *) stored_part "$1" ;;
    esac
}

# differences PART RECORD COMMAND: prints each value of a recorded answer that today's lacks or has changed. More keys, and longer lists, are fine.
differences() {
    local command part
    read -ra command <<<"$3"
    part=$("$1" "${command[*]}")
    [ -n "$part" ] || return 0
    jaco -o json "${command[@]}" | jq -r --argjson record "$2" "def part: $part;"'
        part as $today | ($record.answer | part) as $recorded
        | [$recorded | paths(type != "object" and type != "array")]
        | if . == [] then error("nothing is recorded for \($record.command)") else .[] end
        | . as $path | ($recorded | getpath($path)) as $was | ($today | getpath($path)) as $is | select($was != $is)
        | "jaco \($record.command): \($path | map(tostring) | join(".")) was \($was | tojson), and is \($is | tojson)"'
}

# has_no_differences PART: PART is one of the two functions above.
has_no_differences() {
    local records commands index
    mapfile -t records <shown.jsonl
    mapfile -t commands < <(jq -r .command shown.jsonl)
    ((${#records[@]} > 0)) || return
    for index in "${!records[@]}"; do differences "$1" "${records[index]}" "${commands[index]}" || return; done >/run/differences
    [ ! -s /run/differences ] || { cat /run/differences >&2; return 1; }
}

# The states of deployments follow their containers, which may still be starting.
shows_the_same() { soon has_no_differences stored_part; }
shows_the_same_on_other_nodes() { soon has_no_differences restored_part; }
