release() { web "environment: {VALUE: '$1'}, volumes: ['data:/data'], deploy: {update_config: {monitor: 1s}}" 'volumes: {data: {}}'; }
settings 'jobs:' \
    "- {name: migrate, service: web, pre_deploy: true, command: [sh, -c, 'env | grep VALUE >>/data/log; cat /data/log; ! env | grep -q =bad']}" \
    "- {name: hang, service: web, command: [sh, -c, 'echo begun; sleep 600'], deadline: 8s}"
release one
says 'migrate | VALUE=one' apply
apply
prints VALUE=one inside web 'cat /data/log'

before=$(replicas web container_id)
release bad
says 'runs job/migrate first*restarts replica/jobs-web-0' jaco apply --dry-run
exits 9 'migrate | VALUE=bad*exited with code 1*active again' apply
prints "$before" replicas web container_id
says 'FAILED*SUCCEEDED' jaco job list "$name/migrate"
says VALUE=one jaco job logs "$name/migrate" --run 1

exits 9 'begun*job_failed*deadline' jaco job run "$name/hang"
soon says stopped jaco get replica "$name-hang-1" -o json
jaco job run "$name/hang" --no-wait
exits 7 'already running' jaco job run "$name/hang"
