# shellcheck shell=bash
# The guides for a first deployment, and for migrating existing projects.

getting_started() {
    in_new_folder shop
    page docs/tutorial/getting-started.md
    tested_by 'jaco cluster init' getting_started_ends_with_a_push
    tested_by 'jaco git add' getting_started_ends_with_a_push
    tested_by 'curl -d' getting_started_ends_with_a_push
    tested_by 'git commit' getting_started_ends_with_a_push
    page docs/guides/git.md
    tested_by 'jaco git add' a_branch_is_followed_through_webhooks_bad_commits_and_a_new_leader
    tested_by '--secret-file secrets/' secrets_come_from_sops_and_previews_get_their_own
    tested_by '--preview-env-file' secrets_come_from_sops_and_previews_get_their_own
    page docs/guides/secret-managers.md
    tested_by 'jaco git set' secrets_come_from_sops_and_previews_get_their_own
    tested_by 'jaco secret set' secrets_come_from_sops_and_previews_get_their_own
    tested_by 'exec-env' secrets_come_from_sops_and_previews_get_their_own
    page docs/guides/sso.md
    tested_by 'jaco sso add' people_and_jobs_log_in_through_a_real_provider
    tested_by 'jaco login' people_and_jobs_log_in_through_a_real_provider
    page docs/guides/deploying-from-ci.md
    tested_by 'jaco sso add' people_and_jobs_log_in_through_a_real_provider
    tested_by 'jaco login' people_and_jobs_log_in_through_a_real_provider

    page docs/guides/install.md
    tested_by 'apt-get install jaco' apt_installs_and_upgrades_from_the_signed_repository
    tested_by 'jaco cluster init --name home' three_bare_hosts_become_a_cluster
    follow '$ jaco doctor'
    printed 'engine*OK'
    follow '$ jaco node issue-join-token'
    printed 'jaco node join --peer='
    follow '$ jaco node list'
    printed 'host3*READY*VOTER'

    page docs/tutorial/apply.md
    block 'image: redis:7' >compose.yaml
    follow 'what would happen?'
    printed 'Applied revision: 1'
    block 'replicas: 3' >jaco.yaml
    follow 'with the route' 'curl' 'soon curl --fail'
    printed 'Welcome to nginx'
    follow 'jaco status -w' 'jaco status' 'for_a_moment jaco status' 'jaco logs' 'for_a_moment jaco logs'
    printed 'GET / HTTP*shop-web-0'
    sed -i 's/replicas: 3/replicas: 2/' jaco.yaml
    follow 'after an edit'
    follow 'jaco rollback shop'
    says 3 jq '.replicas | length' <(jaco status shop/web -o json)

    page README.md
    tested_by 'make install' make_install_leaves_a_service_that_is_ready_for_init

    page docs/tutorial/apply.md
    follow 'jaco delete shop'
    says shop/data jaco volume list

    remove_all
    readme_transcript
}

# Masks what varies between runs: container IDs, numbers (also in node names), and column widths. A replica without a
# health check has a time in LAST_HEALTH_AT only if its node has inspected it since it became ready.
mask_varying() { sed -E 's/\b[0-9a-f]{12}\b/ID/g; s/[0-9-]{10}T[0-9:]{8}Z/-/; s/[0-9]+/N/g; s/ +/ /g; s/ $//'; }

# Every output line of the transcript must appear in the real output, in the same order. `…` marks omitted lines.
readme_transcript() {
    write_the_shop
    page README.md
    follow '$ jaco apply --wait' 'curl' 'soon curl --fail'
    block '$ jaco apply --wait' | grep -v -e '^\$ ' -e '^…$' | mask_varying >../transcript
    mask_varying <"${said:?}" >../output
    diff --minimal ../transcript ../output >../differences || test $? = 1
    lacks '<' cut -c 1 ../differences || { cat ../differences >&2; return 1; }
}

coming_from_compose() {
    # The route and the job are for a service `web`, which the project below lacks.
    (
        write_the_shop
        page docs/guides/coming-from-compose.md
        block 'schedule:' >jaco.yaml
        jaco validate
    )

    mkdir -p /root/.docker/cli-plugins /srv/notes/uploads
    ln -sf /etc/docker/programs/docker-compose /root/.docker/cli-plugins
    cd /srv/notes || return
    cat >compose.yaml <<'END'
services:
  db:
    image: postgres:15
    network_mode: none
    environment: {POSTGRES_PASSWORD: sesame}
    volumes: ["pgdata:/var/lib/postgresql/data", "./uploads:/uploads"]
volumes: {pgdata: {}}
END
    echo picture >uploads/first
    docker compose up --detach
    soon docker compose exec db psql --host localhost --username postgres --command "CREATE TABLE notes AS SELECT 'from compose'"

    page docs/guides/coming-from-compose.md
    follow 'cd /srv/notes' 'jaco apply' "exits 3 '--copy-' jaco apply"
    follow 'docker compose stop'
    follow '--copy-compose-data'
    follow 'jaco status notes' node2 host3
    soon says 'from compose' sql notes 'TABLE notes'
    says picture jaco exec notes/db cat /uploads/first
    says host3 jaco status notes/db
    jaco delete notes --wait
    jaco volume remove notes/pgdata --node host2
    jaco volume remove notes/./uploads --node host2
    docker compose down --volumes
}

in_swarm() { docker exec "$(docker ps -q -f name=shop_db)" psql --host localhost --username postgres --command "$1"; }

coming_from_swarm() {
    in_new_folder stacks
    page docs/guides/coming-from-swarm.md
    block 'version: "3.8"' >stack.yml
    docker swarm init --advertise-addr "${node1:?}"
    printf sesame | docker secret create db_password -
    docker stack deploy --resolve-image never --compose-file stack.yml shop
    soon in_swarm "CREATE TABLE orders AS SELECT 'from swarm'"

    follow 'jaco secret set'
    block 'shell_variables' >jaco.yaml
    follow '--dry-run'
    follow 'docker stack rm'
    follow 'jaco volume restore' node1 host3
    follow 'jaco status shop'
    soon says 'from swarm' sql shop 'TABLE orders'
    says 1 jaco exec -e PGPASSWORD="$(jaco exec shop/db cat /run/secrets/db_password)" shop/web \
        psql --host db --username postgres --tuples-only --command 'SELECT 1'
    soon says 200 visit shop.example.org

    docker swarm leave --force
    jaco delete shop --wait
    jaco secret remove db_password
}
