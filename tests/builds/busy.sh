# A build with a hundred busy processes runs on the leader, which goes on leading.
# shellcheck shell=bash disable=SC2154 # common.sh sets `name`.
leader() { jaco cluster status -o json | jq -er .leader; }
first=$(leader)
jaco node label "$first" builder=true
# shellcheck disable=SC2016 # The step expands it.
printf '%s\n' 'FROM jaco.test/web:1' 'RUN for n in $(seq 100); do timeout 20 sh -c "while :; do :; done" & done; wait' >app/Dockerfile
echo 'services: {web: {build: app, deploy: {replicas: 0}}}' >compose.yml
jaco apply >build.log 2>&1 &
while kill -0 $! 2>/dev/null; do
    test "$(leader)" = "$first"
    jaco node label "$first" "seen=$SECONDS" >/dev/null
    sleep 0.2
done
wait $!
says "Building web on $first" cat build.log
jaco delete "$name"
jaco node label "$first" builder- seen-
