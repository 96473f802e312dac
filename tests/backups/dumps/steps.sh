# shellcheck shell=bash
# Dumps on three nodes go to a directory of host2, and then over SFTP.

directory=/var/lib/disk/backups
plain() { restic --repo $directory --password-file ../recovery.key --no-cache "$@"; }
sql() { jaco exec dumps/postgres psql --host localhost --username postgres --tuples-only --no-align --quiet "$@"; }
staged_files() { stat --format '%w %n' /var/lib/docker/volumes/jaco-staged-*/_data{,/*}; }

back_up_to_a_directory() {
    apply
    sql --command "CREATE TABLE kept AS SELECT 'in postgres' AS text"
    inside redis 'redis-cli set kept "in redis"'
    inside sqlite "sqlite3 /data/app.db \"PRAGMA journal_mode = WAL; CREATE TABLE kept AS SELECT 'in sqlite'\"; chown 123:45 /data/app.db"
    says 'host2 stores both the repository and dumps/redis' jaco backup init $directory --node host2 --recovery-key-file ../recovery.key
    jaco backup set dumps --every 15m --leave-out dumps/pgdata
    jaco backup set dumps --off
    # The second backup begins with the copies of the first.
    jaco backup now dumps
    local cached
    cached=$(staged_files)
    [[ $cached == *all.sql* ]]
    inside sqlite 'echo late >/data/late'
    says 'Backed up dumps: 3 volumes' jaco backup now dumps
    test "$(staged_files | head -1)" = "$(head -1 <<<"$cached")"

    sql --command 'DROP TABLE kept'
    inside redis 'redis-cli flushall'
    inside sqlite 'rm /data/app.backup /data/late'
    says 'dumps/pgdata is not in that backup' jaco backup restore dumps --discard --yes
    lacks jaco-staged- docker volume ls
    soon says late inside sqlite 'cat /data/late'
    soon sql --file /dump/all.sql
    says 'in postgres' sql --command 'TABLE kept'
    soon says 'in redis' inside redis 'redis-cli get kept'
    soon says 'in sqlite*123:45' inside sqlite "sqlite3 /data/app.backup 'SELECT * FROM kept'; stat -c %u:%g /data/app.db"
}

plain_restic_restores() {
    plain restore latest --path /jaco/volumes/jaco_dumps_pgdump --target plain
    grep --quiet 'in postgres' plain/jaco/volumes/jaco_dumps_pgdump/all.sql
    plain restore latest --path /jaco/cluster --target plain
    says 'can be restored' jaco backup verify plain/jaco/cluster/cluster.tar.gz --recovery-key-file ../recovery.key
}

a_missing_or_full_directory_is_named() {
    mv $directory $directory.away
    exits 9 'no repository found at' jaco backup now dumps
    test ! -e $directory
    mv $directory.away $directory

    head --bytes 100M /dev/zero >$directory/../filler 2>/dev/null || true
    refuses 'disk_full*is full' jaco backup now dumps
    rm $directory/../filler
}

a_lock_and_damage_are_named_and_repaired() {
    # A backup of plain restic that waits for its input keeps a lock.
    local input
    exec {input}> >(plain backup --stdin --quiet)
    soon compgen -G "$directory/locks/*"
    exits 7 'is locked' jaco backup prune
    echo content >&"$input"
    exec {input}>&-
    wait $!

    # A file that does not change, so that each new backup names the same data.
    inside redis 'head -c 5000000 /dev/urandom >/data/still'
    jaco backup now dumps
    local pack
    pack=$(find $directory/data -type f -printf '%s %p\n' | sort -n | tail -1 | cut -d ' ' -f 2)
    # Past the small files, which may come first in the pack.
    dd if=/dev/zero of="$pack" bs=1 count=20 seek=500000 conv=notrunc status=none
    refuses 'backup_incompatible*is damaged' jaco backup verify
    refuses 'backup_incompatible*backup of dumps failed*is damaged' jaco backup now dumps

    # The repair of docs/guides/backup.md.
    refuses "$(basename "$pack" | cut -c 1-8)" plain check --read-data
    local snapshots
    mapfile -t snapshots < <(plain find --json --pack "$(basename "$pack")" | jq -r '.[].snapshot' | sort -u)
    rm "$pack"
    plain rebuild-index
    jaco backup now dumps
    plain forget "${snapshots[@]}"
    says 'dumps/redis' jaco backup verify
    says 'in redis' inside redis 'redis-cli get kept'
}

back_up_over_sftp() {
    local init=(jaco backup init "sftp:root@${server:?}:/var/lib/sftp" --recovery-key-file ../recovery.key --ssh-key-file ../ssh-key)
    ssh-keygen -q -t ed25519 -N '' -f other-key
    echo "$server $(cat other-key.pub)" >known-hosts
    exits 9 'repository_unavailable*' "${init[@]}" --known-hosts-file known-hosts
    echo "$server $(cat ../ssh-key.pub)" >known-hosts
    lacks Warning "${init[@]}" --known-hosts-file known-hosts
    jaco backup set --keep-within 0 --keep-daily 0 --keep-weekly 0 --keep-monthly 0
    jaco backup now dumps
    jaco backup now dumps
    says 'Snapshots deleted: 4' jaco backup prune
    says 'dumps/sqlite' jaco backup verify
    jaco backup set --reset
}
