# shellcheck shell=bash
# Runs blocks from the pages of the manual, so that the suite `guides` runs what users read.
set -E
# shellcheck source=tests/guides/blocks.sh
. "$(dirname "${BASH_SOURCE[0]}")/blocks.sh"
said=$(mktemp)
exec 9>&2
trap 'test $? = 0 || tail -n 40 "$said" >&9' EXIT

# follow WORDS [OLD NEW]…: runs a block in this shell. Of a block with prompts it runs the lines that have one.
follow() {
    local commands
    commands=$(block "$@")
    if [[ $commands == '$ '* ]]; then commands=$(sed -n 's/^\$ //p' <<<"$commands"); fi
    eval "$commands" >"$said" 2>&1
}

# printed PATTERN: the block that was followed last has printed it.
printed() { says "$1" cat "$said"; }

# tested_by WORDS CASE: the block needs more than this suite has, such as systemd. That case runs its own copy of the commands.
tested_by() { block "$1" >/dev/null; }

# not_run WORDS REASON: reports the block as skipped. It needs a line in tests/allowed-skips.
not_run() { block "$1" >/dev/null && echo "SKIPPED guides::${page##*/} ($1): $2"; }

# for_a_moment COMMAND…: runs a command that only Ctrl-C ends. It must print something, and still run a moment later.
for_a_moment() {
    local output pid code=0
    output=$(mktemp)
    "$@" >"$output" &
    pid=$!
    if soon test -s "$output"; then sleep 2; else code=1; fi
    kill $pid || code=1
    wait $pid || true
    cat "$output"
    rm "$output"
    ((code == 0)) || { echo "$* printed nothing, or ended by itself" >&2; return 1; }
}

# The suite runs as root.
sudo() { "$@"; }

# in_new_folder NAME: changes to a new, empty project directory.
in_new_folder() {
    local parent
    parent=$(mktemp -d -p "$PWD")
    mkdir "$parent/$1"
    cd "$parent/$1" || return
}

visit() { curl -fsS -o /dev/null -w '%{http_code}' -H "Host: $1" http://localhost/; }
sql() { jaco exec "$1/db" psql --host localhost --username postgres --tuples-only --no-align --command "$2"; }

# The project of the tutorial, with its route.
write_the_shop() {
    in_new_folder shop
    page docs/tutorial/apply.md
    block 'image: redis:7' >compose.yaml
    block 'replicas: 3' >jaco.yaml
}

remove_all() {
    local name
    for name in $(jaco ls -q); do jaco delete "$name" --wait; done
    for name in $(jaco volume list -o json | jq -r '.volumes[].volume'); do soon jaco volume remove "$name"; done
}
