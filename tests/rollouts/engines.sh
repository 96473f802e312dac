# shellcheck shell=bash disable=SC2154 # common.sh sets the variables.
# Steps of a release on this host, between which its engine is restarted.
here="placement: {constraints: [node.hostname == $(hostname)]}"
release() { web "command: [sh, -c, '$1'], deploy: {$here, update_config: {monitor: $2}}"; }

# The engine learns of the crash only after the trial's time is over.
crash_during_a_stall() {
    local before process engine
    release start 1s
    apply
    before=$(replicas web container_id)
    release 'sleep 600' 6s
    jaco apply
    soon says 'sleep 600' docker top "$name-web-0"
    soon prints running replicas web state
    process=$(docker inspect --format '{{.State.Pid}}' "$name-web-0")
    engine=$(cat /run/docker.pid)
    kill -STOP "$engine"
    kill -KILL "$process"
    sleep 7
    kill -CONT "$engine"
    exits 9 'exited with code 137*active again' jaco rollout status "$name" --wait
    soon prints "$before" replicas web container_id
}

# Like many programs, it exits with 0 on SIGTERM. Its second run finds the file of the first, and ends at once.
begin_a_migration() {
    local work='trap "exit 0" TERM; [ -e /begun ] || { touch /begun; echo begun; sleep 600 & wait; }; echo migrated'
    settings "jobs: [{name: migrate, service: web, pre_deploy: true, command: [sh, -c, '$work']}]"
    release 'start # migrated' 1s
    jaco apply
    soon says begun jaco job logs "$name/migrate"
}

the_migration_runs_again() {
    jaco rollout status "$name" --wait --timeout 90s
    says 'begun*migrated' jaco job logs "$name/migrate"
}
