# Functions for many builds in a row, each with a new layer of 1 MB.
# shellcheck shell=bash
printf 'FROM jaco.test/web:1\nCOPY large /\n' >app/Dockerfile
echo 'services: {web: {build: app, stop_signal: SIGKILL, deploy: {mode: global, update_config: {monitor: 10ms}}}}' >compose.yml

releases() { for _ in $(seq "$1"); do head -c 1MB /dev/urandom >app/large; apply; done; }

# Prints this host's number of images, and the bytes of its engine's images and build cache and of its store.
usage() {
    curl --fail --silent --unix-socket /var/run/docker.sock http://engine/system/df |
        jq -r '"\(.Images | length) \(.LayersSize + ([.BuildCache[]?.Size] | add // 0))"' | tr '\n' ' '
    jaco image list -o json | jq --arg host "$HOSTNAME" '.nodes[] | select(.hostname == $host) | .stored_bytes'
}

# Whether the usage is at most that in the file `usage-HOST`, give or take half a layer.
is_as_before() {
    local before now
    read -ra before <"usage-$HOSTNAME"
    read -ra now < <(usage)
    ((${#now[@]} == 3 && now[0] <= before[0] && now[1] < before[1] + 500000 && now[2] < before[2] + 500000)) ||
        { echo "images, engine, store: ${now[*]}, and before ${before[*]}" >&2; return 1; }
}
