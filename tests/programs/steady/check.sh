# shellcheck shell=bash
# Postgres under writes is backed up without a failed query, on the newest engine. Two volumes on the oldest are of one moment.

states() { jaco status steady -o json | jq -c '[.replicas[] | [.id, .container_id, .restart_count, .state]]'; jaco events steady -q | grep -vc volume_; }
acknowledged() { jaco logs steady/client | grep -oE '[0-9]+$' | tail -1 | grep .; }
lines_of() { tar -xzOf sets/jaco-*/"jaco_steady_$1@host1.tar.gz" --wildcards '*lines' | wc -l; }
sql() { jaco exec steady/db psql --host localhost --username postgres --tuples-only --no-align --command "$1"; }

apply
soon acknowledged
before=$(states)
last=$(acknowledged)
jaco backup --dir sets --freeze
exits 1 'within the freeze limit of 1ms*pre_backup' jaco volume backup steady/data late.tar --freeze --freeze-limit 1ms
test ! -e late.tar
thawed_at=$(acknowledged)
has_gone_on() { (($(acknowledged) > thawed_at)); }
soon has_gone_on
lacks failed jaco logs steady/client
test "$(states)" = "$before"

ahead=$(($(lines_of left) - $(lines_of right)))
(($(lines_of left) > 0 && (ahead == 0 || ahead == 1)))

# Every other of these freezes catches the start of a check, after which the oldest engine cannot end a pause by itself.
(cd eager && apply)
for round in 1 2 3 4 5 6; do jaco volume backup eager/data "eager-$round.tar" --freeze; done
jaco stop eager --wait

jaco stop steady/client --wait
sql 'DROP TABLE entries'
jaco volume restore steady/data sets/jaco-*/jaco_steady_data@host2.tar.gz --discard
soon says "rows $last." sql "SELECT 'rows ' || count(*) || '.' FROM entries WHERE id <= $last"
jaco exec steady/db pg_amcheck --host localhost --username postgres --install-missing --heapallindexed postgres

# A large file that keeps changing makes the next freezes long enough to disturb the daemon in them. Holes would not be read.
inside twin 'head --bytes 1536M /dev/zero >>/left/lines'
