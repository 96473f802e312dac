# Builds from a folder of a repository's branch, which this host serves at $address.
# shellcheck shell=bash disable=SC2154 # The case sets `address`, and common.sh `name`.
git init --quiet --initial-branch=live source
mkdir source/web
printf 'FROM jaco.test/web:1\nCOPY text /\n' >source/web/Dockerfile
commit() {
    echo "$1" >source/web/text
    git -C source add .
    git -C source -c user.name=test -c user.email=test@jaco.test commit --quiet --message "$1"
}
commit one
git daemon --export-all --base-path="$PWD" --listen="$address" >/dev/null 2>&1 &
server=$!
trap 'kill $server' EXIT
soon git ls-remote "git://$address/source"
echo "services: {web: {build: 'git://$address/source#live:web', deploy: {replicas: 0}}}" >compose.yml

jaco node label host2 builder=true
apply
commit two
says 'web keeps its current image*--build' jaco apply
apply --build
says two jaco run "$name" cat /text
jaco delete "$name"
jaco node label host2 builder-
