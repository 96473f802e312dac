# A single replica with a container_name answers all through a change of its port.
serve() {
    web "container_name: fixed, command: [httpd, -f, -p, '$1', -h, /www], environment: {VALUE: port$1}, deploy: {update_config: {monitor: 2s}}"
    settings "${route/8080/$1}"
}
serve 8080
apply
soon visit
serve 8081
apply &
while kill -0 $! 2>/dev/null; do visit >/dev/null; sleep 0.05; done
wait $!
soon says port8081 visit

# The route stays with the old service while a renamed one runs without listening, and then fails.
web ''
settings "$route"
apply
echo "services: {app: {$image, command: [sh, -c, 'sleep 2; false'], deploy: {update_config: {monitor: 20s}}}}" >compose.yml
settings "${route/service: web/service: app}"
exits 9 'active again' apply &
while kill -0 $! 2>/dev/null; do visit >/dev/null; sleep 0.05; done
wait $!

# After an abort, a container that had passed its trial keeps its own port until it is replaced.
with_worker() {
    echo "services: {web: {$image, command: [httpd, -f, -p, '$1', -h, /www], deploy: {update_config: {monitor: 1s}}},
        worker: {$image, restart: always, command: [sleep, '$2'], deploy: {update_config: {monitor: $3}}}}" >compose.yml
    settings "${route/8080/$1}"
}
with_worker 8080 600 1s
apply
with_worker 8081 8 20s
{ exits 9 'active again' apply && soon is_active; } &
while kill -0 $! 2>/dev/null; do visit >/dev/null; sleep 0.05; done
wait $!
