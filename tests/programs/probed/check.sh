# shellcheck shell=bash
# A container gets no request before its probe passes, and a release that passes it and fails real requests is taken back.

ask() { curl --silent --show-error --fail --max-time 10 --noproxy '*' --header 'Host: probed.test' host2/; }
load() { while [ ! -e enough ]; do ask >>answers 2>>failures || true; sleep 0.05; done; }

apply -e RELEASE=1
soon says 'release 1' ask
trap 'touch enough' EXIT
load &
apply -e RELEASE=2
lacks curl cat failures
refuses max_5xx apply -e RELEASE=broken
soon says 'release 2' ask
says ROLLOUT_MORE_ERRORS jaco events probed
says 'ingress@host2] {"status":500,"method":"GET","path":"/","route":"probed.test","replica":"probed-app-0","answered_by":"replica"' \
    jaco logs probed --source ingress --revision 3
says '"GET / HTTP/1.1" 500*ingress@host2' jaco logs probed/app --source containers,ingress --grep 500
lacks ingress@ jaco logs probed --since 1h
touch enough
wait
