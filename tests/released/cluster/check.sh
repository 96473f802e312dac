# shellcheck shell=bash
# Checks that what use.sh has stored still works. No command shows sealed values or keys, so these checks use them.

# Runs a program with the clock of the daemons.
shifted() {
    if [ ! -e shift ]; then "$@"; return; fi
    LD_PRELOAD=$(echo /usr/lib/*/faketime/libfaketimeMT.so.1) FAKETIME=$(cat shift) DONT_FAKE_MONOTONIC=1 "$@"
}

fetch() { curl -fsS --noproxy '*' -m 10 "$@"; }

# visit_securely DOMAIN ROOT
visit_securely() { shifted curl -fsS --noproxy '*' -m 10 --cacert "$2" --resolve "$1:443:127.0.0.1" "https://$1/cgi-bin/show"; }

serves() {
    soon says ' second' fetch -H 'Host: shop.test' 127.0.0.1/cgi-bin/show
    soon says ' second' fetch 127.0.0.1:9080/cgi-bin/show
    soon says hello fetch -H 'Host: shop.test' 127.0.0.1/db/index.html
    says 'DB_PASSWORD=sësame and spaces' jaco exec shop/db env
    ((LEVEL >= 5)) || return 0
    says 'page second*second token*key of the project*workers = 2' \
        jaco exec shop/web cat /www/page.html /run/secrets/api_token /run/secrets/key /site
    refuses 401 fetch -H 'Host: staff.test' 127.0.0.1
    says hello fetch -H 'Host: staff.test' -u ops:sesame 127.0.0.1
    # The CA of the first is gone, so this can only be the stored certificate.
    says ' second' visit_securely acme.shop.test acme.crt
    says ' second' visit_securely own.shop.test own.crt
    soon says ' second' visit_securely shop.lan internal.crt
}

# The engines have no built image at first, so that of the blog comes from the image store.
serves_the_blog() { soon says 'built by the release' fetch -H 'Host: blog.test' 127.0.0.1; }

# On host1, with the nodes of the release.
has_what_level_7_stores() {
    ((LEVEL >= 7)) || return 0
    has_its_orders
    serves_the_blog
    soon says hello fetch -H 'Host: pr-1.previews.test' 127.0.0.1
    soon prints_nothing lost_lines logs.jsonl stored_lines
    soon prints_nothing lost_lines usage.jsonl stored_usage
    delivers_alerts
    # The cluster opens the repository with the password in its store.
    says shop/orders jaco backup verify
}

# On host1, to which the sealed URL of the target points.
delivers_alerts() {
    printf '#!/bin/sh\nprintf "Content-Length: 0\\r\\n\\r\\n"\n' | install -D /dev/stdin /var/lib/hook/cgi-bin/sealed-path
    busybox httpd -f -p 2586 -h /var/lib/hook >/dev/null 2>&1 &
    soon says 'hook*delivered' jaco alert test
    kill $!
}

# What host1 had outside its data directory. From level 7 on, the database would wait for a missing volume.
place_the_repository_and_the_volume() {
    ((LEVEL >= 7)) || return 0
    cp -aT repository /var/lib/repository
    fetch --unix-socket /var/run/docker.sock --json @volume.json http://engine/volumes/create
    cp -aT volume /var/lib/docker/volumes/jaco_shop_orders/_data
}

restore_from_the_repository() {
    cp -aT repository /var/lib/repository
    shifted jaco restore --repository /var/lib/repository --recovery-key-file recovery.key --name "$HOSTNAME" --no-systemd-enable --yes
}

restores_volumes_and_images_from_the_repository() {
    soon says data_missing jaco status shop
    says 'Restored shop/orders' jaco backup restore --missing --yes
    has_its_orders
    serves_the_blog
}

# as OPERATOR ARGUMENT…
as() { JACO_TOKEN=$(cat "$1.token") shifted jaco --server "$(node_address "$HOSTNAME"):7000" --ca-cert admin/ca.crt "${@:2}"; }

admits_operators() {
    says viewer as admin token list
    says shop as viewer get deployments
    exits 5 permission_denied as viewer delete archive
    exits 5 permission_denied as deployer token revoke viewer
    exits 5 token_revoked as former get deployments
    if ((LEVEL >= 7)); then
        says blog as scoped status blog
        exits 5 permission_denied as scoped delete archive
    fi
    mkdir -p /run/config/jaco
    jq -n --arg server "$(node_address "$HOSTNAME"):7000" --arg keys "$PWD/admin" '{contexts: [{name: "old", server_addrs: [$server],
        ca_cert_path: "\($keys)/ca.crt", client_cert_path: "\($keys)/client.crt", client_key_path: "\($keys)/client.key"}]}' |
        install -m 600 /dev/stdin /run/config/jaco/clusters.yaml
    XDG_CONFIG_HOME=/run/config says viewer shifted jaco --context old token list
}

# The first revision was stored under an earlier data key. Numbers of revisions go on where they were.
has_a_way_back() {
    jaco rollback shop --to 1 --wait --timeout 120s
    says ' first' fetch -H 'Host: shop.test' 127.0.0.1/cgi-bin/show
    if ((LEVEL >= 5)); then says 'page first' fetch -H 'Host: shop.test' 127.0.0.1/page.html; fi
    says "revision: $((LEVEL >= 5 ? 5 : 4))" apply_idle archive four
}

has_its_orders() { soon says 'three orders' jaco exec shop/db cat /data/orders; }

every_web_reaches_the_database() {
    local replica
    for replica in shop-web-host{1,2,3}; do soon says hello jaco exec "$replica" timeout 3 wget -qO- db:8080; done
}

has_todays_level() {
    local todays
    todays=$(sed -n 's/^pub const FEATURE_LEVEL: u32 = \(.*\);$/\1/p' "${BASH_SOURCE[0]%/*}/../../../internal/cluster/consensus/src/options.rs")
    soon prints "$todays" sh -c 'jaco cluster status -o json | jq .feature_level'
}

apply_late() { jaco apply --compose late/compose.yml --wait "$@"; }

# On an upgraded node, while the others run the release.
refuses_compose_up() {
    ((LEVEL == 7)) || return 0
    mkdir late
    echo 'services: {web: {image: "jaco.test/web:1", pull_policy: never, ports: ["127.0.0.1:9099:8080"]}}
networks: {default: {enable_ipv6: true}}' >late/compose.yml
    refuses 'upgrade all nodes' apply_late --reading compose-up
    refuses 'upgrade all nodes' jaco network create --ipv6 edge
    refuses 'upgrade all nodes' jaco git add https://git.example.org/shop
    refuses 'upgrade all nodes' jaco sso add corp --issuer https://login.example.org --client-id jaco
    says 'containers have IPv6 only with' apply_late
}

# The deployment of the mixed cluster opens its port only while it has opted in.
opts_in_to_compose_up() {
    ((LEVEL == 7)) || return 0
    apply_late
    refuses 'onnect' fetch 127.0.0.1:9099
    apply_late --reading compose-up
    soon says hello fetch 127.0.0.1:9099
    soon says fd6a61636f00 jaco exec late/web cat /proc/net/if_inet6
    jaco rollback late --wait
    soon refuses 'onnect' fetch 127.0.0.1:9099
    soon lacks fd6a61636f00 jaco exec late/web cat /proc/net/if_inet6
    jaco delete late --wait
}

verify_backups() {
    says 'can be restored' shifted jaco backup verify backup.tar.gz --recovery-key-file recovery.key
    if ((LEVEL >= 6)); then says 'shop/orders*can be restored' shifted jaco backup verify sets --recovery-key-file recovery.key; fi
}

restore() { shifted jaco restore --input backup.tar.gz --name "$HOSTNAME" --recovery-key-file recovery.key --old-nodes-are-off; }

# The database must not take orders before it has the old ones. Below level 5 no volume could be saved.
restores_the_volume() {
    soon has_todays_level
    soon says 'data_missing*shop/orders' jaco status shop
    soon says 'shop/orders of host* is missing' jaco volume list
    prints '' docker ps --all --quiet --filter name=shop-db
    if ((LEVEL < 5)); then jaco volume start-empty shop/orders; return; fi
    jaco volume restore shop/orders orders.tar.gz --node "$HOSTNAME"
    has_its_orders
}

# The release was stopped right after its restore, perhaps before it had placed the database anew.
starts_its_database() { soon runs_or_starts_empty; }
runs_or_starts_empty() { jaco exec shop/db true || { jaco volume start-empty shop/orders; false; }; }
