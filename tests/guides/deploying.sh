# shellcheck shell=bash
# The guides for deployment workflows and traffic routing.

a_second_environment() {
    in_new_folder shop
    page docs/guides/second-environment.md
    block 'image: postgres:15' >compose.yaml
    block 'node.labels.use' >compose.override.yaml
    block 'DB_SECRET=' >staging.env
    block 'deployment: shop-staging' >jaco.staging.yaml
    printf 'TAG=1.22\nDB_SECRET=db_password\n' >.env
    echo 'deployment: shop' >jaco.yaml
    printf of-production | jaco secret set db_password
    follow 'jaco node label' node1 host1 node2 host2 node3 host3
    follow 'jaco apply jaco.staging.yaml' < <(printf only-for-staging)
    says only-for-staging jaco exec shop-staging/db cat /run/secrets/db_password
    says of-production jaco exec shop/db cat /run/secrets/db_password
    name=shop-staging says host3 replicas db host
    name=shop lacks host3 replicas db host
    soon says 200 visit staging.example.org
    says db.shop jaco exec shop/web getent hosts db.shop
    says db.shop-staging jaco exec shop-staging/web getent hosts db.shop-staging
    # getent exits with 2 for an unknown name, as jaco does for a usage error.
    prints 2 jaco exec shop-staging/web sh -c 'getent hosts db.shop; echo $?'
    follow 'jaco delete shop-staging'
    lacks shop-staging jaco volume list
    says shop/db jaco volume list
    jaco delete shop --wait
    jaco secret remove db_password
    for host in host1 host2 host3; do jaco node label "$host" use-; done
}

# log_in PASSWORD: an empty argument selects the password that the application read at startup.
# shellcheck disable=SC2016 # They are the container's variables.
log_in() { jaco exec shop/app sh -c 'PGPASSWORD=${0:-$(cat /tmp/password)} psql --host db --username postgres --command "SELECT 42"' "$1"; }

changing_a_password() {
    local database
    in_new_folder shop
    page docs/guides/changing-a-password.md
    # The application reads its password once, as most do.
    # shellcheck disable=SC2016 # It is the container's variable.
    block 'image: shop-app' 'image: shop-app' 'image: python:3.11
    init: true
    command: [sh, -c, "cp $$DB_PASSWORD_FILE /tmp/password; sleep 1d"]' >compose.yaml
    block 'on_secret_change' >jaco.yaml
    follow 'jaco secret set' < <(printf sesame)
    says 42 log_in ''
    database=$(sql shop 'SELECT pg_postmaster_start_time()')

    follow 'openssl rand'
    soon says "$(cat new-password)" jaco exec shop/app cat /tmp/password
    soon says 42 log_in ''
    soon refuses 'password authentication failed' log_in sesame
    says "$database" sql shop 'SELECT pg_postmaster_start_time()'
    jaco delete shop --wait
    jaco secret remove db_password
}

ci_and_previews() {
    write_the_shop
    # The lab has no registry, and a scoped token may run node-local images only after an admin has applied them.
    sed -i 's/^    image: .*/&\n    pull_policy: never/' compose.yaml
    # The block that was followed last has printed the token, and then the fingerprint.
    as_job() {
        local values
        mapfile -t values < <(grep -E '^[0-9a-f]{64}$' "${said:?}")
        export JACO_SERVER=${node2:?}:7000 JACO_TOKEN=${values[0]} JACO_CA_FINGERPRINT=${values[1]}
    }
    as_operator() { unset JACO_SERVER JACO_CA_FINGERPRINT JACO_TOKEN; }

    apply
    page docs/guides/deploying-from-ci.md
    follow 'jaco token issue'
    as_job
    COMMIT=1.22 follow 'jaco whoami'
    printed 'shop-ci*Applied revision'
    as_operator

    page docs/guides/previews.md
    block 'external: true' 'image: nginx:1.22' 'image: nginx:1.22
    pull_policy: never' >compose.yaml
    block 'domain: previews.example.org' 'port: 80' 'port: 80, tls: off' >jaco.yaml
    echo MAIL_HOST=mail.example.org >.env
    printf of-production >session_key.txt
    printf of-production | jaco secret set stripe
    follow 'jaco secret set stripe-test' < <(printf of-previews)
    follow '.env.preview'
    follow '--ttl 3d'
    printed 'http://pr-42.previews.example.org'
    says test-mail.example.org jaco exec shop--pr-42/web printenv MAIL_HOST
    says "$(cat session_key.txt.preview)" jaco exec shop--pr-42/web cat /run/secrets/session_key
    says of-previews jaco exec shop--pr-42/web cat /run/secrets/stripe
    follow 'jaco delete shop--pr-42'
    follow '--previews-of'
    as_job
    NUMBER=43 follow '.preview.urls'
    printed 'http://pr-43.previews.example.org'
    NUMBER=43 follow 'it has expired'
    as_operator
    soon lacks shop--pr jaco ls
    jaco delete shop --wait
    jaco secret remove stripe
    jaco secret remove stripe-test
}

sandboxes() {
    in_new_folder boxes
    page docs/guides/sandboxes.md
    block 'image: python:3.11' >jaco.yaml
    follow 'answer.py'
    printed 42
    follow 'jaco sandbox remove'
    follow '--role sandbox'
    page docs/guides/e2b.md
    tested_by 'pip install e2b' the_sdks_of_e2b_work_unchanged
    page docs/guides/replicated-volumes.md
    tested_by 'jaco apply --wait' turn_replication_on
    tested_by 'jaco volume move' planned_switchovers_lose_no_write
    tested_by 'cp --sparse' the_data_is_readable_without_jaco
}

# The route allows only the load balancer's clients, so a successful response proves that client addresses are preserved.
offer_a_route() {
    write_the_shop
    sed -i "s/tls: off/tls: off, allow: [127.0.0.1]/" jaco.yaml
    apply
}

start_the_balancer() {
    local addresses=(192.0.2.1 "${node1:?}" 192.0.2.2 "$node2" 192.0.2.3 "${node3:?}")
    page docs/guides/traffic.md
    follow 'for node in' "${addresses[@]}"
    printed '403?403?403'
    tested_by 'floating-ip add 192' floating_ips_stay_on_one_healthy_node
    tested_by 'install -D' floating_ips_stay_on_one_healthy_node
    tested_by 'hook hetzner' floating_ips_stay_on_one_healthy_node
    tested_by 'jaco dns add' floating_ips_stay_on_one_healthy_node
    block 'listen http' "${addresses[@]}" >haproxy.cfg
    setsid haproxy -D -f haproxy.cfg -p haproxy.pid </dev/null >/dev/null 2>&1
    each_request_is_answered
}

each_request_is_answered() {
    page docs/guides/traffic.md
    for _ in $(seq 12); do
        follow 'curl -sS -i' 192.0.2.10 127.0.0.1
        printed '200 OK'
    done
}
