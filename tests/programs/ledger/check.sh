# shellcheck shell=bash
# Postgres keeps its rows through ordinary commands, and does not start when its volume is gone. It ends with host3 removed.

sql() { jaco exec "ledger/$service" psql --host localhost --username postgres --tuples-only --no-align --command "$1"; }
has_rows() { soon says "rows $1." sql "SELECT 'rows ' || string_agg(id::text, ' ' ORDER BY id) || '.' FROM entries"; }
is_on() { soon says "$1" replicas "$service" host; soon says running replicas "$service" state; }
copies() { jaco volume list -o json | jq -r '[.volumes[], .missing[] | select(.volume == "ledger/data") | .host + "=" + .state] | join(" ")'; }

service=db
jaco node cordon host1
jaco node cordon host3
apply
jaco node uncordon host1
jaco node uncordon host3
sql 'CREATE TABLE entries (id int); INSERT INTO entries VALUES (1)'

# The service is renamed, its volume moves, and the rename is rolled back.
sed -i 's/^  db:/  postgres:/' compose.yml
apply
service=postgres
jaco volume move ledger/data host1
is_on host1
soon sql 'INSERT INTO entries VALUES (2)'
jaco rollback ledger --wait --timeout 90s
sed -i 's/^  postgres:/  db:/' compose.yml
service=db
has_rows '1 2'
says 'host1=valid host2=older' copies

# The volume is pruned while the service is stopped. A restore that is cut off does not end the wait.
jaco volume backup ledger/data saved.tar.gz
jaco stop ledger --wait
soon docker volume rm jaco_ledger_data
exits 9 'data_missing*jaco volume start-empty ledger/data' jaco start ledger --wait
refuses 'ledger/data on host1: the volume does not exist' jaco backup --dir sets
head -c 1M saved.tar.gz >cut.tar.gz
refuses copy_failed jaco volume restore ledger/data cut.tar.gz --node host1
exits 9 data_missing jaco restart ledger --wait
says 'host2=older host1=missing' copies
jaco volume restore ledger/data saved.tar.gz --node host1
has_rows '1 2'

# The node is removed by force. The older copy has the first row only.
jaco volume move ledger/data host3
is_on host3
says 'ledger/data was on host3' jaco node remove host3 --force
soon says 'was on host3*start-empty' replicas db message
jaco volume use ledger/data --node host2
is_on host2
has_rows 1

jaco volume remove ledger/data --node host1
exits 7 'no replica is waiting for it' jaco volume start-empty ledger/data
echo '{deployment: ledger, services: [{name: db, placement: hosts, hosts: [host1]}]}' >jaco.yaml
exits 9 'ledger/data is on host2' apply
jaco volume start-empty ledger/data
is_on host1
soon refuses 'relation "entries" does not exist' sql 'SELECT * FROM entries'
says 'host1=valid host2=diverged' copies
