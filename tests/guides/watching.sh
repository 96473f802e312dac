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

# matches_openapi PATH METHOD STATUS REQUEST [CURL_OPTION…]: the response has the status, media type and schema that the operation declares.
matches_openapi() {
    local type code
    read -r code type < <(api "$4" -X "${2^^}" -o response.json -w '%{http_code} %{content_type}\n' "${@:5}")
    says "${3//X/?}" echo "$code"
    jq --slurpfile documents response.json --arg path "$1" --arg method "$2" --arg status "$3" --arg type "$type" '
        .paths[$path][$method].responses[$status] as $response
        | (if $response["$ref"] then getpath($response["$ref"] | split("/")[1:]) else $response end) as $response
        | {schema: ({components} + ($response.content[$type].schema // error("undeclared: \($type)"))), $documents}
    ' "${repository:?}/docs/reference/openapi.json" | /usr/bin/python3 "$repository/tests/schemas/validate.py" >errors.json
    prints '[null]' jq --compact-output unique errors.json
}

# Uses the `api` function that the guide defines.
responses_match_openapi() {
    matches_openapi /status get 200 status
    matches_openapi /problems get 200 problems
    matches_openapi '/logs/{deployment}' get 200 'logs/shop?tail=5'
    matches_openapi '/scale/{deployment}/{service}' post 200 'scale/shop/web?replicas=2'
    matches_openapi '/restart/{deployment}/{service}' post 200 restart/shop/web
    matches_openapi '/rollback/{deployment}' post 200 'rollback/shop?dry_run=true'
    matches_openapi '/rollback/{deployment}' post 200 rollback/shop
    matches_openapi '/status/{deployment}' get 4XX status/missing
}

scripts_and_scrapers() {
    cp /var/lib/jaco/node/ca.crt .
    page docs/guides/http-api.md
    follow 'api status/shop' node1 "$node1"
    printed '"revision"*"revision"'
    responses_match_openapi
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
