# shellcheck shell=bash
# Postgres on S3, through three losses. `saved` has the last row that was acknowledged before the newest backup began.

repository=s3:http://${server:?}:8333/vault
login=(--recovery-key-file ../recovery.key --login-file "${tests:?}/backups/s3.env")

sql() { PGPASSWORD=sesame jaco exec "$1/db" psql --host localhost --username postgres --tuples-only --no-align --quiet --command "$2"; }
node_of_db() { replicas db host; }
answers() { curl --silent --output /dev/null "http://$server:8333"; }

# has_every_row DEPLOYMENT
has_every_row() {
    soon says "rows $(cat saved)." sql "$1" "SELECT 'rows ' || count(*) || '.' FROM entries WHERE id <= $(cat saved)"
    jaco exec "$1/db" pg_amcheck --host localhost --username postgres --install-missing --heapallindexed postgres
}
has_its_files() { soon says 'unnamed*changed' jaco exec "$1/files" cat /anonymous/a /note.txt; }

# typed ANSWER COMMAND: runs it on a terminal.
typed() { script --quiet --return --command "stty columns 80 rows 24; $2" /dev/null <<<"$1"; }

back_up_under_writes() {
    docker tag jaco.test/web:1 vault-files
    jaco push vault-files
    jaco node cordon host1
    jaco node cordon host3
    apply
    jaco node uncordon host1
    jaco node uncordon host3
    inside files 'echo unnamed >/anonymous/a; echo changed >/note.txt'
    sql vault 'CREATE TABLE entries (id serial PRIMARY KEY)'
    soon answers
    sed 's/secret-of/wrong-of/' "$tests/backups/s3.env" >wrong.env
    exits 9 'rejected the credentials' jaco backup init "$repository" --recovery-key-file ../recovery.key --login-file wrong.env
    lacks Warning jaco backup init "$repository" "${login[@]}"
    soon says files-0:./note.txt jaco backup status

    inside db "while test ! -e /tmp/stop; do psql -h localhost -U postgres -qtAc 'INSERT INTO entries DEFAULT VALUES RETURNING id' || echo failed; done" >acknowledged &
    soon grep --quiet '^20$' acknowledged
    grep '^[0-9]*$' acknowledged | tail -2 | head -1 >saved
    local containers
    containers=$(replicas db container_id)
    says 'Backed up vault: 3 volumes' jaco backup now vault
    inside db 'touch /tmp/stop'
    wait
    lacks failed cat acknowledged
    test "$(replicas db container_id)" = "$containers"
    says 'Backups:*vault/data*host2*ago' jaco status
    says 'jaco_backup_failed{task="volumes",deployment="vault"} 0' curl --silent 127.0.0.1:7002/metrics
    says 'recovery key*vault/data' jaco backup verify --recovery-key-file ../recovery.key
}

drop_the_table() {
    date --utc '+%F %T' >before-the-drop
    sql vault 'DROP TABLE entries'
    jaco backup now vault
}

restore_beside() {
    jaco backup restore vault --at "$(cat before-the-drop)" --as earlier --yes
    until jaco exec earlier/db pg_isready --host localhost; do sleep 1; done
    says 'CREATE TABLE' jaco exec earlier/db pg_dump --username postgres --table entries
    has_every_row earlier
    has_its_files earlier
    refuses 'does not exist' sql vault 'TABLE entries'
    lacks earlier jaco get routes
    jaco delete earlier --wait
    jaco backup set earlier --off
}

restore_in_place() {
    local restore
    restore="jaco backup restore vault/data --at '$(cat before-the-drop)'"
    exits 2 'vault/data*will be lost*--yes' bash -c "$restore </dev/null"
    exits 7 'nothing was changed' typed n "$restore"
    says 'Restore? *Restored vault/data on host2' typed y "$restore"
    has_every_row vault
    says 'vault/data@' jaco volume list
}

back_up_again() {
    sql vault 'INSERT INTO entries SELECT max(id) + 1 FROM entries RETURNING id' >saved
    jaco backup now vault
}

replace_the_dead_server() {
    soon says 'host2*DOWN' jaco node list
    exits 7 'on host2' jaco backup now vault
    says 'the last backup of vault failed' jaco status
    says 'jaco backup restore --node' jaco status
    says 'host2 → host*will be lost: up to*Restored vault/data' jaco backup restore --node host2 --yes
    has_every_row vault
    has_its_files vault
}

the_old_copy_is_kept_and_not_used() {
    soon says 'vault/data*host2*diverged' jaco volume list
    lacks host2 node_of_db
    says 'vault/data on host2 has diverged*jaco volume open vault/data' jaco status
    refuses 'diverged copy*jaco volume open' jaco volume move vault/data host2
    says 'Copied vault/data on host2' jaco volume open vault/data --as lost
    soon says "$(cat saved)" sql lost "SELECT max(id) FROM entries WHERE id <= $(cat saved)"
    lacks diverged jaco status
    jaco delete lost --wait
    for name in $(jaco volume list -o json | jq -r '.volumes[].volume | select(startswith("lost/"))'); do soon jaco volume remove "$name"; done
}

back_up_roamers() {
    soon says 'host2*READY' jaco node list
    (cd roamers && jaco apply --wait)
    for host in host1 host2 host3; do
        jaco exec "roamers-agent-$host" sh -c "echo state of $host >/state/a; echo unnamed of $host >/anonymous/a"
    done
    jaco exec roamers/cache sh -c 'echo cached >/cache/a'
    soon says 'agent-host1:*agent-host2:*agent-host3:*roamers/cache*state*state*state' jaco backup status
    says 'Backed up roamers: 7 volumes' jaco backup now roamers
}

# The roamers' only backup is then from before the rotation.
rotate_the_recovery_key() {
    mv ../recovery.key ../old.key
    says 'Keep the old key' jaco cluster rotate-recovery-key ../recovery.key
    date --utc '+%F %T' >before-the-next-backup
    sleep 1
}

restore_the_cluster() {
    # Only the backup has this image now.
    docker image rm jaco.test/web:1
    local with_old_key=(jaco restore --repository "$repository" --recovery-key-file ../old.key --login-file "$tests/backups/s3.env" --name host4 --dry-run)
    refuses 'needs recovery key' "${with_old_key[@]}"
    says 'roamers/state' "${with_old_key[@]}" --at "$(cat before-the-next-backup)"
    says 'roamers/state*vault/data' jaco restore --repository "$repository" "${login[@]}" --name host4 --dry-run
    says 'jaco backup restore --missing' jaco restore --repository "$repository" "${login[@]}" --name host4 --no-systemd-enable --yes
}

restore_its_volumes() {
    soon says 'host4*READY' jaco node list
    soon says data_missing jaco status vault -o json
    soon says data_missing jaco status roamers -o json
    lacks vault-db docker ps --all
    lacks roamers docker ps --all
    # One host can take the global service's data of only one of the three.
    refuses 'data_missing*--to NODE*other volumes in the plan were restored' jaco backup restore --missing --yes
    says 'Restored roamers/state on host4' jaco backup restore --node host2 --to host4 --yes
    soon says 'state of host2*unnamed of host2' jaco exec roamers-agent-host4 cat /state/a /anonymous/a
    soon says cached jaco exec roamers/cache cat /cache/a
    lacks 'the last*failed' jaco backup status
    has_every_row vault
    has_its_files vault
    exits 7 paused jaco backup now
    exits 7 paused jaco backup prune
    jaco backup resume --yes
    jaco backup now
}
