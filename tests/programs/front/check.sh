# shellcheck shell=bash
# nginx resolves its upstream once. It is never restarted, and fails no request while the replicas behind it come and go.

# nginx sends no POST a second time, so it cannot hide a failure.
ask() { curl --silent --show-error --fail --max-time 10 --noproxy '*' --header 'Host: front.test' --request POST "$@"; }
containers_behind() { for _ in $(seq 30); do ask "host1$1"; done | grep "release $2 " | sort -u | wc -l; }
load() { while [ ! -e enough ]; do ask "$1" >>answers 2>>failures || true; done; }
deploy() { echo "RELEASE=$1" >.env; apply; }

deploy 0
# Until now it may have found the first replica alone.
jaco restart front/proxy --wait
proxy=$(replicas proxy container_id)
reader=$(replicas reader container_id)
says 3 containers_behind / 0
says 3 containers_behind /again 0

trap 'touch enough' EXIT
load host1/ &
load host2/ &
load host3/again &
rounds=2
[ -z "${JACO_SOAK:-}" ] || rounds=10
for release in $(seq $rounds); do
    deploy "$release"
    lacks .old docker ps --all --format '{{.Names}}'
    says 3 containers_behind / "$release"
done
jaco scale front/app=1 --wait
says 1 containers_behind / $rounds
# Its three addresses now lead to one replica, which must see one clock in their connections.
says 2 jaco exec front/proxy cat /proc/sys/net/ipv4/tcp_timestamps
prints 1 jaco exec front/proxy cat /proc/sys/net/netfilter/nf_conntrack_tcp_timeout_syn_sent
touch enough
wait
lacks curl cat failures
says "release 1 " cat answers
says "$proxy" replicas proxy container_id
lacks "$reader" replicas reader container_id
