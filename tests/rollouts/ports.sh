# shellcheck shell=bash disable=SC2154 # common.sh sets the variables.
# A release that listens only after its `monitor` keeps its predecessor until then.
settings "$route"
web 'deploy: {update_config: {monitor: 1s}}'
apply
web "command: [sh, -c, 'until [ -e /go ]; do sleep 0.1; done; start'], deploy: {update_config: {monitor: 1s}}"
jaco apply
soon says 'does not accept connections on route port 8080' replicas web message
visit
inside web 'touch /go'
jaco rollout status "$name" --wait --timeout 40s
visit
