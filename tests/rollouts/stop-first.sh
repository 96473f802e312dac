# A service with data lacks one replica at most, and gets it back with its data.
with_data() { web "volumes: ['data:/data'], deploy: {replicas: 2, update_config: {monitor: 5s}}, ${1:-}" 'volumes: {data: {}}'; }
second() { jaco get replica "$name-web-1" -o json | grep -o '"container_id": *"[^"]*"'; }
with_data
apply
jaco exec "$name-web-0" sh -c 'echo precious >/data/file'
before=$(second)
goes_back() {
    exits 9 "$1*Revision 1 is active again" apply
    soon is_active
    prints "$before" second
    says precious jaco exec "$name-web-0" cat /data/file
}
sed -i s/web:1/web:typo/ compose.yml
goes_back web:typo
with_data "command: ['false']"
goes_back 'exited with code 1'
with_data "command: [sleep, '1'], restart: always"
goes_back failed
with_data "healthcheck: {test: 'false', interval: 1s, retries: 2}"
goes_back 'health check'

# An operator steers the rollout.
with_data 'environment: {VALUE: new}'
jaco apply
soon jaco rollout pause "$name"
soon says 'PAUSED*1/2' jaco rollout status "$name"
prints "$before" second
jaco rollout abort "$name"
soon is_active
jaco apply
soon jaco rollout pause "$name/web"
jaco rollout resume "$name"
says 'COMPLETED*2/2' jaco rollout status "$name" --wait
says 'revision: 1' jaco rollback "$name"
