# Revisions that would take all of this node's disk or memory. Each must fail, and leave the running one alone.
# shellcheck shell=bash disable=SC2154 # The case sets `registry`, and common.sh `name`.

with() { echo "services: {web: {$1, stop_signal: SIGKILL, deploy: {placement: {constraints: [node.hostname == $HOSTNAME]}}}}" >compose.yml; }
free_disk() { df --output=avail --block-size=1M /var/lib/docker | tail -n 1; }
free_memory() { awk '/^MemAvailable/ { print int($2 / 1024) }' /proc/meminfo; }
is_above() { (($($1) > $2)); }
containers() { docker ps --quiet --filter "name=$name-web"; }

# unharmed MEASURE COMMAND…: during the command, the megabytes that MEASURE prints fall by a third but never to 100. Then they come back.
unharmed() {
    local measure=$1 container before sampler least
    with "image: 'jaco.test/web:1', pull_policy: never"
    apply
    container=$(containers) before=$($measure)
    test -n "$container"
    while sleep 0.05 && kill -0 $$; do $measure; done >samples 2>/dev/null &
    sampler=$!
    "${@:2}"
    kill $sampler
    least=$(sort -n samples | sed -n 1p)
    echo "$measure: $before before, $least at least"
    ((least > 100 && least < before * 2 / 3))
    soon is_above "$measure" $((before * 9 / 10))
    test "$(containers)" = "$container"
    says 'No changes' jaco apply --dry-run
    jaco delete "$name" --wait
}

# stops CODE PATTERN STEP: a build with this step ends so.
stops() {
    jaco node label "$HOSTNAME" builder=true
    printf 'FROM jaco.test/web:1\nRUN %s\n' "$3" >app/Dockerfile
    with 'build: app'
    exits "$1" "$2" jaco apply
    with "image: 'jaco.test/web:1', pull_policy: never"
    jaco node label "$HOSTNAME" builder-
}

endless_file() { unharmed free_disk stops 6 'disk_full*/var/lib/docker' 'cat /dev/zero >/zeros'; }

# The step leaves 300 MB, so that a daemon which lets it run harms nothing else. That is below the reserve from 8 GB on.
all_memory() {
    # shellcheck disable=SC2016 # The step expands it.
    local has_more='busybox awk "/^MemAvailable/ { exit \$2 < 300000 }" /proc/meminfo'
    local eater='busybox dd if=/dev/zero bs=64M count=1 | sleep 120'
    unharmed free_memory stops 9 'build_failed*of free memory' "while $has_more; do $eater & usleep 100000; done; wait"
}

# Sends a file to the registry, and prints its descriptor.
upload() {
    local digest place
    digest=sha256:$(sha256sum <"$1" | cut -c-64)
    place=$(curl -fsS --noproxy '*' -X POST -o /dev/null -w '%header{location}' "$registry/v2/endless/blobs/uploads/")
    curl -fsS --noproxy '*' -T "$1" "$place&digest=$digest"
    jq -n --arg digest "$digest" --arg type "application/vnd.docker.$2" "{mediaType: \$type, digest: \$digest, size: $(stat -c %s "$1")}"
}

pull_endless() {
    with "image: '$registry/endless:1'"
    exits 9 'would fill the disk' apply
    with "image: 'jaco.test/web:1', pull_policy: never"
}

# The layer begins a file of a terabyte, and has the first 16 GiB of it.
endless_layer() {
    local type=application/vnd.docker.distribution.manifest.v2+json
    truncate --size 1T huge
    head -c 512 < <(tar -c huge 2>/dev/null) | gzip >layer
    rm huge
    head -c 64M /dev/zero | gzip >zeros
    for _ in $(seq 256); do cat zeros; done >>layer
    jq -n "{os: \"linux\", architecture: \"$(docker version --format '{{.Server.Arch}}')\", config: {Cmd: [\"start\"]},
        rootfs: {type: \"layers\", diff_ids: [\"sha256:$(sha256sum <zeros | cut -c-64)\"]}}" >config
    soon curl -fs --noproxy '*' "$registry/v2/"
    jq -n "{schemaVersion: 2, mediaType: \"$type\", config: $(upload config container.image.v1+json),
        layers: [$(upload layer image.rootfs.diff.tar.gzip)]}" >manifest
    curl -fsS --noproxy '*' -H "content-type: $type" -T manifest "$registry/v2/endless/manifests/1"
    unharmed free_disk pull_endless
}
