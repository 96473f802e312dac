# shellcheck shell=bash disable=SC2154,SC2034,SC2016 # The suite shares its variables, and the hosts expand the quoted ones.
# The cases about deploying from Git, and about new images.

# add_source: runs the `jaco git add` on standard input, and adds the deploy key that it prints.
add_source() {
    local commands
    commands=$(cat)
    on_laptop <<<"$commands" >"$work/add.log" 2>&1 &
    soon grep -q '^Deploy key' "$work/add.log" || { cat "$work/add.log" >&2; return 1; }
    grep '^Deploy key' "$work/add.log" | add_deploy_key
    wait $! || { cat "$work/add.log" >&2; return 1; }
}

containers() { jaco status "$1" -o json | jq -r '[.replicas[].container_id] | sort | join(" ")'; }

# Prints how long the package manager took on the slowest server.
apt_seconds() {
    local host
    for host in 1 2 3; do
        on $host sh -c 'sed -n "s/^\(Start\|End\)-Date: //p" /var/log/apt/history.log | tail -n 2 | date -f - +%s' | paste -sd ' '
    done | awk '{ if ($2 - $1 > most) most = $2 - $1 } END { print most }'
}

getting_started_ends_with_a_push() {
    local begun=$SECONDS before
    page docs/tutorial/getting-started.md
    block 'jaco cluster init' root@c admin@c target/package /shared/this | says 'node1*READY*VOTER*node3*READY*VOTER*recovery.key' on_laptop
    echo "  the set-up took $((SECONDS - begun)) s, of which dpkg took $(apt_seconds) s"
    publish_images "$(tests/images/make)"
    jaco cluster set "acme_ca=https://$hub:14000/dir" acme_ca_root=/shared/root.crt dashboard_domain=jaco.example.org >/dev/null

    new_repository notes
    tar -C examples/notes -c . | laptop tar -x
    prints "$(block 'deployment: notes')" laptop cat jaco.yaml
    push 'Add the application'
    block 'jaco git add' git.example.org:you/ "$net.9:" | add_source
    says 'Commit*Add the application*pip install' cat "$work/add.log"
    soon visit https://notes.example.org/static/site.css >/dev/null
    block 'curl -d' | says 'My notes*hello' on_laptop

    before="$(containers notes/db) $(containers notes/nginx)"
    laptop sed -i 's/My notes/Our notes/' app.py
    block 'git commit' | on_laptop >/dev/null 2>&1
    soon_timeout=120 soon says 'Our notes*hello' visit https://notes.example.org/
    soon says "$(laptop git rev-parse --short=8 HEAD) Change the title" jaco status notes
    prints "$before" echo "$(containers notes/db) $(containers notes/nginx)"
    says 'git:notes@*Change the title*Add the application' jaco history notes
    says 'COPY app.py' jaco git logs notes
    jaco git remove notes >/dev/null
    jaco delete notes --wait >/dev/null 2>&1
}

# hook [SECRET]: sends GitHub's webhook for shop, and prints the status code.
hook() {
    local body secret=${1:-$webhook_secret}
    body=$(printf '{"padding": "%0100000d"}' 0)
    laptop curl --silent --output /dev/null --write-out '%{http_code}' --data-binary @- https://jaco.example.org/hooks/git/shop \
        --header "X-Hub-Signature-256: sha256=$(printf %s "$body" | openssl dgst -sha256 -hmac "$secret" -r | cut -c 1-64)" < <(printf %s "$body")
}

latest_run() { jaco git show "${2:-shop}" -o json | jq -r ".runs[0] | $1"; }
has_run() { soon_timeout=90 soon prints "$1" latest_run '"\(.subject) \(.result)"' "${2:-shop}"; }

# release_page TEXT [DOCKERFILE_LINE]: pushes a version of shop.
release_page() {
    echo "$1" | write index.html
    printf 'FROM web:1\nCOPY . /www/\n%s\n' "${2:-}" | write Dockerfile
    push "$1"
}

a_branch_is_followed_through_webhooks_bad_commits_and_a_new_leader() {
    local sent leader before
    publish_web hello
    new_repository shop
    echo 'services: {web: {build: ., user: "1000", deploy: {replicas: 2}, environment: {WORD: "${WORD:-}"}}}' | write compose.yaml
    echo '{deployment: shop, routes: [{domain: shop.example.org, service: web, port: 8080}]}' | write jaco.yaml
    printf '.env*\nsecrets\n' | write .gitignore
    echo WORD=live | write .env
    release_page one
    exits 9 'cannot read*Connection refused' jaco git add "ssh://git@$net.9:1/shop.git"
    page docs/guides/git.md
    block 'jaco git add' git.example.org:acme/ "$net.9:" | add_source
    has_run 'one active'
    soon prints one visit https://shop.example.org/
    before=$(containers shop)
    jaco git sync shop --wait >/dev/null 2>&1
    prints "$before" containers shop

    webhook_secret=$(jaco git show shop -o json | jq -r .webhook_secret)
    release_page '<b>two</b>'
    prints 403 hook forged
    sent=$(date +%s%3N)
    prints 202 hook
    has_run '<b>two</b> active'
    echo "  the apply began $(($(date -d "$(latest_run .started_at)" +%s%3N) - sent)) ms after the webhook"

    release_page unbuildable 'RUN ["/bin/busybox", "false"]'
    exits 9 'busybox*commit * was not applied' jaco git sync shop --wait
    says 'commit * of shop was not applied' jaco status
    release_page crashing 'CMD ["/bin/busybox", "false"]'
    exits 9 'abort' jaco git sync shop --wait
    has_run 'crashing aborted'
    prints '<b>two</b>' visit https://shop.example.org/
    echo "include: [/etc/jaco/jacod.yaml]" | write compose.override.yaml
    release_page curious
    exits 9 'outside the repository' jaco git sync shop --wait
    laptop git reset --quiet --hard HEAD~3

    release_page three 'RUN ["/bin/busybox", "sleep", "5"]'
    leader=$(jaco cluster status -o json | jq -r '.leader | ltrimstr("node")')
    prints 202 hook
    has_run 'three running'
    power_cut "$leader"
    has_run 'three active'
    boot "$leader"
    find_internet "$leader"
    soon has_ready_nodes 3
    prints 1 jq '[.revisions[] | select(.git_run.subject == "three")] | length' <(jaco history shop -o json)
    lacks git: jaco token list
    soon prints three visit https://shop.example.org/
}

secrets_come_from_sops_and_previews_get_their_own() {
    local sops="export SOPS_AGE_KEY_FILE=~/age.key;"
    laptop_directory=/home/dev/shop
    install -D -t "$shared/tools" /var/cache/jaco-lab/sops/bin/{sops,age-keygen}
    on_laptop <<'END'
age-keygen -o ~/age.key 2>/dev/null
printf 'WORD=sealed\nDB_PASSWORD=sesame\n' >plain.env
sops encrypt --age "$(age-keygen -y ~/age.key)" plain.env >secrets.enc.env
rm plain.env
END
    page docs/guides/secret-managers.md
    says 'runs the head' on_laptop <<<"$sops $(block 'jaco git set')"
    refuses 'the value is empty' on_laptop <<<'echo | jaco git set shop --env-file -'
    says WORD=sealed jaco exec shop/web /bin/busybox env
    says db_password on_laptop <<<"$sops $(block 'jaco secret set')"
    on_laptop <<<"$sops $(block 'exec-env' --wait --dry-run)" >/dev/null 2>&1

    page docs/guides/git.md
    echo sesame | write secrets/db_password.txt
    block '--secret-file secrets/' | says 'runs the head' on_laptop
    echo WORD=trial | write .env.preview
    laptop git checkout --quiet -b feature/cart
    release_page cart
    block '--preview-env-file' | on_laptop >/dev/null
    has_run 'cart active' shop--feature-cart
    says WORD=trial jaco exec shop--feature-cart/web /bin/busybox env
    says 'deleted once the branch feature/cart is deleted' jaco status
    says 'once the branch feature/cart is deleted' jaco git logs shop--feature-cart
    laptop git push --quiet origin :feature/cart
    prints 202 hook
    soon prints shop jaco ls -q
    jaco git remove shop >/dev/null
}

a_moved_tag_is_listed_and_deployed_on_schedule() {
    local seen
    laptop_directory=/home/dev
    publish_web old
    echo 'services: {web: {image: "web:1"}, other: {image: "web:1"}}' | write site/compose.yaml
    echo '{deployment: site, services: [{name: web, auto_update: "* * * * *"}]}' | write site/jaco.yaml
    jaco apply site --wait >/dev/null 2>&1
    says 'up to date' jaco image outdated
    publish_web new
    seen=$(wc -l <"$work/hub.log")
    says 'web:1*site/other' jaco image outdated
    says '"HEAD /v2/library/web/manifests/1' sed -n "1,${seen}d; /manifests/p" "$work/hub.log"
    soon_timeout=120 soon prints new jaco exec site/web /bin/busybox cat /www/index.html
    prints old jaco exec site/other /bin/busybox cat /www/index.html
    says 'system*RESTART' jaco history site
    jaco delete site --wait >/dev/null 2>&1
}
