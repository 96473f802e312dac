# Start-first: a bad release leaves the very same containers running. The monitor has its default of 10 s.
settings "$route"
good='deploy: {replicas: 3}'
web "$good"
apply
before=$(replicas web container_id)
goes_back() {
    exits 9 "$1*Revision 1 is active again" apply
    soon is_active
    soon prints "$before" replicas web container_id
    visit
}

sed -i s/web:1/web:typo/ compose.yml
goes_back 'web:typo'
web "$good, command: [sh, -c, 'echo no config; exit 3']"
goes_back 'no config*exited with code 3'
web "$good, command: [sh, -c, 'httpd -p 8080 -h /www; sleep 5; exit 4']"
goes_back 'exited with code 4'
web "$good, healthcheck: {test: 'echo not today; false', interval: 1s, retries: 2}"
goes_back 'health check output*not today*did not become healthy in time'
web "$good, ports: ['9099:8080']"
goes_back '9099/tcp'

says 'ABORTED*ABORTED*ACTIVE' jaco history "$name"
exits 9 9099 jaco rollout status "$name" --wait
refuses no_previous_revision jaco rollback "$name"
