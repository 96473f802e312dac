# Pushes from this host's Docker, and builds with it.
# shellcheck shell=bash disable=SC2154 # common.sh sets `name`.
head -c 3M /dev/urandom >app/large
printf 'FROM jaco.test/web:1\nCOPY large /\nCOPY text /\nVOLUME /kept\n' >app/Dockerfile
service='stop_signal: SIGKILL, deploy: {mode: global, update_config: {monitor: 10ms}}'
echo "services: {web: {image: $name, $service}}" >compose.yml
sent() { jaco push "$name" -o json | jq -r '"\(.sent_layers) layers, \(.sent_bytes / 1e6 | floor) MB"'; }
release() { echo "$1" >app/text; DOCKER_BUILDKIT=1 docker build --quiet --tag "$name" app; }

refuses 'cannot push' jaco push "$name"
release "$name one"
says 'MB' sent
says '0 layers' sent
# With the containerd store, a build that takes the last tag of its forerunner races with the removal of their common layers.
docker tag "$name" "$name:one"
release "$name two"
says '1 layers, 0 MB' sent
docker rmi "$name" "$name:one"
apply
for host in host1 host2 host3; do says "$name two" jaco exec "$name-web-$host" sh -c 'tee /kept/text </text'; done

echo "services: {web: {build: app, $service}}" >compose.yml
echo "$name three" >app/text
says 'Building web locally*Layers sent: ' apply --build=local
for host in host1 host2 host3; do says "$name three*$name two" jaco exec "$name-web-$host" cat /text /kept/text; done
says 'No changes' jaco apply --dry-run
lacks jaco.invalid/local docker images

jaco image remove "$name"
jaco delete "$name"
