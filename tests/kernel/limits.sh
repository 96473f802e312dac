# shellcheck shell=bash
# The cases of guest.sh about resource limits on cgroup v2.

deploy_limits() {
    local service='image: "jaco.test/busybox:1", pull_policy: never, init: true'
    prints cgroup2fs stat --file-system --format %T /sys/fs/cgroup
    cat >compose.yml <<END
services:
  small: {$service, command: [sleep, 1d], mem_limit: 32m, pids_limit: 24}
  busy: {$service, command: [sh, -c, 'while :; do :; done'], deploy: {resources: {limits: {cpus: '0.2'}}}}
END
    echo '{deployment: limits, sandboxes: {templates: {shell: {image: "jaco.test/busybox:1", pool: 0, memory: 64m, processes: 32}}}}' >jaco.yaml
    jaco apply --wait --timeout 10m --quiet
}

allocate_200_mib=(dd if=/dev/zero of=/dev/null bs=200M count=1)
# shellcheck disable=SC2016 # The container expands it.
fork_100_times=(sh -c 'for _ in $(seq 100); do sleep 10 >&- 2>&- & done')

# metric_is NAME SERVICE LOW HIGH
metric_is() {
    curl -fsS localhost:7002/metrics | awk -v series="^jaco_container_$1[{].*service=\"$2\"" -v low="$3" -v high="$4" \
        '$1 ~ series { print; found = $2 >= low && $2 <= high } END { exit !found }'
}

memory_is_limited_and_an_oom_kill_is_reported() {
    soon metric_is memory_limit_bytes small $((32 << 20)) $((32 << 20))
    inside small 'dd if=/dev/zero of=/dev/null bs=16M count=1'
    soon metric_is memory_bytes small 1 $((32 << 20))
    exits 137 '' jaco exec limits/small "${allocate_200_mib[@]}"
    soon says limits-small-0 jaco audit --type oom_killed
    soon says 'out of memory' jaco status
}

cpu_is_throttled_and_measured() {
    says 'nr_throttled [1-9]' inside busy 'cat /sys/fs/cgroup/cpu.stat'
    soon metric_is cpus_used busy 0.15 0.25
}

processes_are_limited() {
    soon inside small true
    refuses "can't fork" jaco exec limits/small "${fork_100_times[@]}"
}

a_sandbox_at_its_limits_harms_no_other() {
    local greedy quiet
    greedy=$(jaco sandbox create shell -q)
    quiet=$(jaco sandbox create shell -q)
    exits 137 'filled 64 MiB of memory' jaco sandbox exec "$greedy" "${allocate_200_mib[@]}"
    refuses 'No space left' jaco sandbox exec "$greedy" sh -c 'cat /dev/zero >/tmp/file || { rm /tmp/file; false; }'
    refuses "can't fork" jaco sandbox exec "$greedy" "${fork_100_times[@]}"
    prints fine jaco sandbox exec "$quiet" echo fine
    soon prints fine jaco sandbox exec "$greedy" echo fine
}
