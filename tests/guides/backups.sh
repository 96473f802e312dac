# shellcheck shell=bash
# The guides for backups and recovery.

bucket=(https://s3.example.com "http://${outside:?}:8333")

a_database_with_backups() {
    cp "${repository:?}/tests/backups/s3.env" .
    soon curl -sS "http://$outside:8333"
    page docs/guides/database.md
    tested_by 'jaco backup init' backups_and_disaster_recovery
    follow 'jaco secret set' < <(printf sesame)
    block 'stop_grace_period' 'volumes: {db: {}}' '  cache: {image: "redis:7", volumes: ["cache:/data"]}
volumes: {db: {}, cache: {}}' >compose.yaml
    apply
    sql shop "CREATE TABLE orders AS SELECT 'first order'"

    page docs/guides/backup.md
    follow 'jaco backup init' "${bucket[@]}"
    # A scheduled backup would conflict with the backups that the guides start, or save the database without its table.
    jaco backup configure --off --verify off
    page docs/guides/database.md
    follow 'jaco backup now shop' '--every 15m' --off
}

a_table_was_dropped() {
    page docs/guides/database.md
    sql shop 'DROP TABLE orders'
    follow '--as shop-old' '"2026-12-29 14:05"' '0s --yes'
    says 'first order' sql shop 'TABLE orders'
    jaco delete shop-old --wait
    sql shop 'DROP TABLE orders'
    follow 'from the same point in time' '--at 2h' '--at 0s --yes'
    soon says 'first order' sql shop 'TABLE orders'

    page docs/guides/backup.md
    (
        set -a
        # shellcheck source=/dev/null
        . ./s3.env
        follow 'restic snapshots' … "s3:${bucket[1]}/my-bucket"
    )
    says PG_VERSION find out -name PG_VERSION
}

backups_without_restic() {
    page docs/guides/backup-sets.md
    follow 'jaco backup export --file' /backups/ ./
    tested_by 'keeps the last 7' backups_come_by_themselves_and_are_verified
    follow '--freeze-limit 30s' 'sudo jaco backup schedule' 'sudo jaco backup export' shop/data shop/db
    follow 'jaco backup verify'
    printed 'can be restored with this recovery key'
    tested_by 'sudo jaco restore' a_backup_becomes_a_new_cluster
    not_run 'jaco.old' 'it needs systemd on a node of an old incarnation'
}

the_checklist() {
    page docs/tutorial/production.md
    jaco alert add heartbeat --name checklist <<<"http://$outside:8333/healthz"
    follow 'jaco doctor'
    jaco alert remove checklist
}

# The database server has failed.
one_server_is_lost() {
    page docs/guides/when-a-server-dies.md
    soon says "$1*DOWN" jaco node list
    follow 'jaco backup restore --node' node2 "$1 --yes"
    soon says 'first order' sql shop 'TABLE orders'
    tested_by 'sudo jaco restore' postgres_has_every_row_after_a_dropped_table_a_dead_server_and_a_lost_cluster
    not_run 'jaco.old' 'it needs systemd on a node of an old incarnation'

    page docs/guides/leaked-keys.md
    follow 'jaco cluster rotate-key'
    follow 'will invalidate' 'remove host3' "remove --force $1" 'jaco cluster rotate-ca  ' "refuses --yes jaco cluster rotate-ca"
    lacks "$1" jaco node list

    page docs/guides/backup.md
    follow 'for the whole cluster'
    says 'Europe/Berlin*/15' jaco backup status
}

what_other_suites_run() {
    page docs/guides/recovery.md
    tested_by 'jaco cluster recover' the_only_survivor_recovers_the_cluster
    not_run 'jaco.old' 'it needs systemd on a node of an old incarnation'
    page docs/guides/leaked-keys.md
    not_run '--drop-old' 'it needs a fourth node that is off'
    not_run 'jaco.old' 'it needs systemd on that node'
    tested_by 'rotate-recovery-key' a_database_on_a_worker_is_moved_backed_up_and_restored
    page docs/guides/workers.md
    tested_by '--role worker' an_application_on_workers_is_updated_without_a_failed_request
    tested_by 'jaco node ingress' a_worker_has_no_secret_and_no_network_of_another_deployment
    tested_by 'jaco node promote' a_worker_is_promoted_and_demoted_under_its_containers
    page docs/guides/server-snapshots.md
    tested_by 'jaco node reset' a_node_is_cloned_and_restored_from_a_snapshot
    tested_by 'accept-data' a_node_is_cloned_and_restored_from_a_snapshot
    page docs/guides/install.md
    tested_by 'install.sh' three_bare_hosts_become_a_cluster
    tested_by 'jaco cluster upgrade' three_nodes_are_upgraded_under_load
    not_run 'make release' 'it builds for two architectures, which takes half an hour'
}
