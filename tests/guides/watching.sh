# shellcheck shell=bash
# The guides for monitoring a cluster, and for its certificates and keys.

logs_and_usage() {
    write_the_shop
    apply
    soon says 200 visit shop.example.org
    page docs/guides/logs.md
    follow 'the last 5 minutes' 'jaco logs shop/web -f' 'for_a_moment jaco logs shop/web -f'
    printed 'GET / HTTP'
    follow 'responses with 5xx'
    echo 'Ready to accept' >leaked.key
    follow 'jaco logs purge' <<<hunter2
    says 'purged) connections' jaco logs shop/cache
    page docs/guides/usage.md
    soon says host1 jaco top --nodes --since 24h
    follow 'jaco top --since'
    printed host1
}

alerts() {
    mkdir -p www
    touch www/beat
    busybox httpd -p 2586 -h "$PWD/www" </dev/null >/dev/null 2>&1
    page docs/guides/alerts.md
    tested_by 'jaco alert add ntfy' ntfy_and_a_mail_server_hear_once_of_a_dead_node_and_victorialogs_gets_the_lines
    follow 'jaco alert add heartbeat' <<<"http://${node1:?}:2586/beat"
    follow 'problems and suggested fixes'
    follow '--for 2h'
    printed heartbeat
    follow 'host3 --end'
}

scripts_and_scrapers() {
    cp /var/lib/jaco/node/ca.crt .
    page docs/guides/http-api.md
    follow 'api status/shop' node1 "$node1"
    printed '"revision"*"revision"'
    page docs/guides/monitoring.md
    follow 'jaco.token' 'chown prometheus' 'chown nobody' /usr/share/jaco/ "${repository:?}/packaging/monitoring/"
    says jaco_ curl -fsS --cacert jaco-ca.crt -H "Authorization: Bearer $(cat jaco.token)" "https://$node1:7000/metrics"
    not_run 'systemctl edit' 'it opens an editor'
}

certificates_and_the_dashboard() {
    page docs/guides/certificates.md
    not_run 'acme_eab_key_id' 'it needs an account at a CA'
    not_run '/etc/jaco/dns-hook present' 'it shows what the leader calls'
    follow '--domains lan,home.arpa'
    says 'Permitted*lan' openssl x509 -in jaco.crt -noout -text
    openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 90 -subj /CN=shop.example.org \
        -addext subjectAltName=DNS:shop.example.org -addext basicConstraints=critical,CA:false -keyout key.pem -out fullchain.pem
    follow 'jaco certificate add'
    follow 'jaco certificate remove'

    page docs/guides/dashboard.md
    follow 'prints a link' 'jaco ui' 'for_a_moment jaco ui'
    printed localhost
    not_run 'ssh -t' 'it needs a second machine with ssh'
    follow 'dashboard_domain='
    printed https://jaco.example.org/
}
