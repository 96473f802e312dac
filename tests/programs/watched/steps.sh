# shellcheck shell=bash
# The steps of docs/guides/alerts.md, against the programs of `serve` at $server.
server=${server:?}

pushed() { curl -fsS "http://$server:2586/ops/json?poll=1" | jq -r .title | sed 's/^[^ ]* //' | paste -sd '|'; }
mailed() { curl -fsS "http://$server:8025/api/v1/messages" | jq -r '.messages | reverse | .[].Subject' | sed 's/^[^ ]* //' | paste -sd '|'; }
both_have() {
    if [[ $(pushed) == "$1" && $(mailed) == "$1" ]]; then return; fi
    echo "ntfy has $(pushed), and the mail server $(mailed)" >&2
    return 1
}
exported() { curl -fsS --cacert server.crt -u jaco:logs "https://$server:9428/select/logsql/query" --data-urlencode "query=$1"; }

# An alert waits for half a minute, which is most of what `soon` allows.
in_time() {
    local end=$((SECONDS + 60))
    until "$@" 2>/dev/null || ((SECONDS >= end)); do sleep 0.5; done
    soon "$@"
}

add_targets() {
    local mail=(jaco alert add mail --from jaco@example.com --to 'Ops Ü <ops@example.com>')
    soon pushed
    soon mailed
    exits 2 'cannot be passed as an argument' jaco alert add ntfy "http://$server:2586/ops"
    "${mail[@]}" --name untrusted <<<"smtp://jaco:pass%2Fword@$server"
    "${mail[@]}" --name wrong --roots server.crt <<<"smtp://jaco:hunter2@$server"
    exits 9 'untrusted (invalid peer certificate*wrong (the server responded with 535' jaco alert test
    jaco alert remove untrusted
    jaco alert remove wrong

    jaco alert add ntfy <<<"http://$server:2586/ops"
    "${mail[@]}" --roots server.crt <<<"smtp://jaco:pass%2Fword@$server"
    jaco cluster rotate-key
    says 'mail*delivered*ntfy*delivered' jaco alert test
    both_have 'Test alert'
    lacks word jaco alert list -o json
}

deploy() {
    for release in 1 2; do apply -e "RELEASE=$release" --quiet; done
}

serve_a_request() {
    says 'Autoscaling:*watched/web has 1 replica (autoscale 1 to 1, cpu 70 %)' jaco status watched
    says 'Its service has 1 replica' jaco explain watched/web
    curl -fsS -o /dev/null -H 'Host: watched.test' 'http://127.0.0.1/?first-request'
}

logs_wait_for_the_right_password() {
    install -D -m 644 server.crt /etc/jaco/log-ca.pem
    install -m 644 /dev/null /etc/jaco/log-headers
    soon says 'cannot export the logs of host1 to the log server: the server returned 401' jaco status
    echo "Authorization: Basic $(printf jaco:logs | base64)" >/etc/jaco/log-headers
}

curves() { jaco top --since 10m -o json | jq -r '.curves[] | select(.peak > 0) | "\(.name) \(.quantity) \(.peak | floor)"'; }

the_history_has_everything() {
    local curve
    for curve in 'host3 processors' 'watched/'{old,new}'est memory_bytes' 'watched/'{old,new}' disk_bytes 5000000' 'watched.test latency_seconds'; do
        soon says "$curve" curves
    done
    says 'service watched/web*cpu*memory*deploys*^*route watched.test' jaco top watched --since 10m
    says 'usage history is retained for 31 days' jaco top watched --since 90d
    exits 4 deployment_not_found jaco top wached --since 10m
}

the_death_is_told_once() {
    in_time both_have 'Test alert|host3 is down'
    says 'host3 is down*symptom: watched/newest has 0 of 1 replicas*fix: ' curl -fsS "http://$server:2586/ops/json?poll=1"
    says 'Problems:*host3 is down*symptom: watched/newest' jaco status
    says 'jaco_problem{kind="node_down",subject="host3"' curl -fsS http://127.0.0.1:7002/metrics
    soon says 'host3 is down*notified: mail,ntfy' jaco alert list
    says 'usage history from host3 is missing' jaco top --since 10m
}

the_end_is_told_once() {
    in_time both_have 'Test alert|host3 is down|Resolved: host3 is down'
    lacks Problems jaco status
    soon says '"hits":"1"' exported 'first-request service.name:web jaco.revision:2 host.name:host1 | stats count() hits'
}
