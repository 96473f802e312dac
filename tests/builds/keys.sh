# Builds with the keys that check.sh leaves out, on this node. It has a registry on port 5004.
# shellcheck shell=bash disable=SC2154 # common.sh sets `name`.
jaco node label "$HOSTNAME" builder=true
base=127.0.0.1:5004/base
mkdir "../$name-context"
echo "services: {web: {build: {context: ../$name-context}, deploy: {replicas: 0}}}" >plain.yml
with() { sed "s/build: {/&$1, /" plain.yml >compose.yml; }
steps() { printf '%s\n' "FROM $base" "$@" >"../$name-context/Dockerfile"; }
push_base() {
    local made
    made=$(docker create jaco.test/web:1)
    docker commit -c "ENV BASE=$1" "$made" "$base"
    docker rm "$made"
    soon docker push "$base"
}

push_base one
with 'network: none'
# shellcheck disable=SC2016 # The step expands it.
steps 'RUN echo "$(env | grep ^BASE=), links: $(($(wc -l </proc/net/dev) - 2))"'
says 'BASE=one, links: 1' apply

# The engine keeps the older image under the tag.
docker tag "$base" "$base:one"
push_base two
docker tag "$base" "$base:two"
docker tag "$base:one" "$base"
lacks 'BASE=[ot]' jaco apply --build
with 'no_cache: true'
says 'BASE=one' jaco apply
says 'BASE=one' jaco apply --build
with 'pull: true'
says 'BASE=two' jaco apply

with 'network: host'
steps 'RUN cut -d : -f 1 /proc/net/dev'
says jaco0 jaco apply

steps 'RUNN true'
exits 9 'unknown instruction*nothing was applied' jaco apply
jaco delete "$name" --wait
docker rmi "$base" "$base:one" "$base:two"
jaco node label "$HOSTNAME" builder-
