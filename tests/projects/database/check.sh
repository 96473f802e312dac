mkdir -m 700 data; echo data >.gitignore; echo old >data/table; head -c 3M /dev/urandom >data/large; chown -R 999 data
refuses 'data_choice_needed*--copy-data ./data*--empty-data ./data' apply
docker run --detach --name local --network none --volume "$PWD/data:/data" jaco.test/web:1
refuses 'docker compose stop' apply --copy-data data
docker rm --force local
apply --copy-data data
says 'old?999 700' inside db 'cat /data/table; stat -c "%u %a" /data'
refuses 'already in use' apply --copy-data data
applies init.sql db /init.sql db /data/table

mkfifo pipe; refuses 'not a regular file' jaco volume backup database/data pipe
says 'services are stopped' jaco volume backup database/data saved.tar.gz
says precious tar -xOf saved.tar.gz table
soon inside db 'echo later >/data/later'
refuses 'nothing was changed' jaco volume restore database/data init.sql
head -c 2M saved.tar.gz >cut.tar.gz
refuses copy_failed jaco volume restore database/data cut.tar.gz
soon says later inside db 'test "$(ls -A /data | wc -l)" = 4 && cat /data/later'
jaco volume restore database/data saved.tar.gz
soon says precious inside db 'test ! -e /data/later && cat /data/table'
refuses 'jaco_database_wal is mounted by' jaco volume remove database/wal

# Every host gets the data once, so it crosses from the oldest engine to the newest and back.
first=$(replicas db host)
for host in $(printf 'host%s\n' 1 2 3 | grep -v "$first") "$first"; do
    rows=$(inside db 'wc -l </wal/rows')
    jaco volume move database/data "$host"
    soon says "$host" replicas db 'host'; soon says running replicas db state
    says "$(md5sum <data/large)" inside db "test \$(wc -l </wal/rows) -gt $rows && awk '\$1 != NR { exit 1 }' /data/rows && md5sum </data/large"
    [ "$host" = "$first" ] || left=$host
done
refuses 'choose one with --node' jaco volume remove database/wal
jaco volume remove database/wal --node "$left"

echo '{deployment: database, services: [{name: db, pre_backup: busybox cp /data/table /data/dump}]}' >jaco.yaml
apply
jaco volume backup database/data - | says precious tar -xO dump
test "$(replicas db restart_count)" = 0

# A deleted deployment leaves its data, and no revision that says what it is. A checkout's own files must not be merged into it.
jaco delete database --wait
rm -r data .gitignore; mkdir data; echo mine | tee data/table data/large
exits 3 'data_choice_needed*Changed files in ./data: large, table. Apply' apply
apply --keep-files data
says "precious*3145728" inside db 'cat /data/table; wc -c </data/large'
says 'No changes' jaco apply --dry-run
apply

# A missing volume is restored as it was saved, without the project's files that the containers had deleted.
echo stale >data/journal
apply --merge-files data
inside db 'rm /data/journal'
jaco volume backup database/data - >without-journal.tar.gz
[ "$(replicas db host)" = "$HOSTNAME" ] || jaco volume move database/data "$HOSTNAME"
soon says "$HOSTNAME" replicas db host; soon says running replicas db state
jaco stop database --wait
soon docker volume rm jaco_database_data-c2bbd0
jaco volume restore database/data without-journal.tar.gz --node "$HOSTNAME"
jaco start database --wait
says precious inside db 'test ! -e /data/journal && cat /data/table'
