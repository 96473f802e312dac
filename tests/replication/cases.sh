# shellcheck shell=bash
# The cases. Each begins and ends with both volumes in sync, and a client writes all the time.
: "${work:?} ${here:?}"

# Part of the setup.
turn_replication_on() {
    set_volumes 'copies: 2, size: 8000g' 'copies: 2, size: 128m, sync: true'
    exits 7 'cannot replicate volume notes/pgdata*available' apply
    soon prints '' states
    set_volumes 'copies: 2, size: 256m' 'copies: 2, size: 128m, sync: true'
    measure 'turning replication on' apply
    is_whole
    says 'copied into the volume once' inside web 'cat /app/uploads/seed.txt'
}

# The first node is the database's primary, the leader, and the holder of the floating IP.
each_node_loses_power_in_turn() {
    local first host
    first=$(leader)
    [ "$(primary pgdata)" = "$first" ] || jaco volume move notes/pgdata "$first" >/dev/null
    soon jaco floating-ip move "${floating_ip:?}" "$first" >/dev/null
    is_whole
    measure 'crash of the database in place' on "$first" sh -c 'docker kill notes-db-0 >/dev/null'
    lose "$first" power_off power_on 'power failure of the primary, leader and holder'

    # The standby must not be needed for anything else, or that would be measured.
    prints "$first" standby pgdata
    [ "$(primary ./uploads)" != "$first" ] || jaco volume move notes/./uploads "$(standby ./uploads)" >/dev/null
    is_whole
    lose "$first" power_off power_on 'power failure of the standby'
    for host in host{1,2,3}; do
        [ "$host" = "$first" ] || lose "$host" power_off power_on "power failure of $host"
    done
}

a_partitioned_primary_is_replaced_and_returns() {
    local old
    old=$(primary pgdata)
    lose "$old" isolate reconnect 'partition of the primary'
    prints "$old" standby pgdata
    soon prints_nothing on "$old" docker ps --quiet --filter name=notes-db
}

fail_twice() {
    power_off "$1"
    soon prints "$successor" primary pgdata
    kill_daemon "$successor"
}

jacod_is_killed_during_a_takeover() {
    successor=$(standby pgdata)
    lose "$(primary pgdata)" fail_twice power_on 'power failure of the primary, and a kill of its successor'\''s jacod'
}

planned_switchovers_lose_no_write() {
    local old new
    old=$(primary pgdata) new=$(standby pgdata)
    measure 'volume move' jaco volume move notes/pgdata "$new"
    is_whole
    prints "$old" standby pgdata

    measure 'node drain' lacks abandon jaco node drain "$new"
    jaco node uncordon "$new" >/dev/null
    is_whole
    prints "$old" primary pgdata
    measure 'a kill of the primary'\''s jacod' kill_daemon "$old"
    is_whole
}

# Only on whole nodes.
a_reboot_switches_over() {
    local old
    old=$(primary pgdata)
    measure 'node reboot' on "$(standby pgdata)" jaco node reboot "$old" --yes
    is_whole
    prints "$old" standby pgdata
}

fail_over_from_hung_disks() {
    local successor
    successor=$(standby pgdata)
    hang_disks "$1"
    soon prints "$successor" primary pgdata
    soon says "$1 is down; before that, the disk of a replicated volume has stopped responding" jaco status
}

# Only on whole nodes. The node's kernel, its containers and its DRBD connection stay alive.
a_primary_with_a_hung_disk_is_replaced_and_returns() {
    local old
    old=$(primary pgdata)
    soon jaco floating-ip move "${floating_ip:?}" "$old" >/dev/null
    lose "$old" fail_over_from_hung_disks release_disks 'hung disk of the primary and holder'
    prints "$old" standby pgdata
}

# Only on whole nodes.
the_data_is_readable_without_jaco() {
    local commands
    commands=$(sed -n '/^cp --sparse/,/^umount/p' "$here/../../docs/guides/replicated-volumes.md")
    jaco stop notes/db --wait >/dev/null
    says PG_VERSION on "$(standby pgdata)" sh -ec "cd /var/tmp; ${commands//shop/notes}"
    jaco start notes/db --wait >/dev/null
    is_whole
}

has_grown() { (($(inside db 'df --block-size 1M --output=size /var/lib/postgresql/data | tail -n 1') > 400)); }

# Only on whole nodes.
a_volume_grows_and_is_compared_and_closed_to_containers() {
    local host mesh_address
    # host3 uses LVM, and the others use files.
    [[ "$(primary pgdata) $(standby pgdata)" == *host3* ]] || jaco volume move notes/pgdata host3 >/dev/null
    is_whole
    set_volumes 'copies: 2, size: 512m' 'copies: 2, size: 128m, sync: true'
    measure 'growing the volume' apply
    soon has_grown
    says ',sync' inside web 'grep /app/uploads /proc/mounts'

    host=$(primary pgdata)
    on "$host" sh -c 'cd /var/lib/jaco-volumes/*pgdata* && echo {} >verification'
    soon says '"is_running":true' on "$host" sh -c 'cat /var/lib/jaco-volumes/*pgdata*/verification'
    soon says '"is_running":false,"mismatched_bytes":0' on "$host" sh -c 'cat /var/lib/jaco-volumes/*pgdata*/verification'
    is_whole

    # DRBD listens only while it is disconnected, so another server takes a port in its range.
    host=$(standby pgdata)
    mesh_address=$(on "$host" sh -c "ip -4 -brief address show jaco0 | grep -oE '[0-9.]{7,}'")
    on "$host" sh -c "busybox nc -ll -p 7999 -e echo open >/dev/null 2>&1 &"
    soon says open on "$(primary pgdata)" busybox nc -w 20 "$mesh_address" 7999
    refuses 'timed out' inside db "curl --max-time 10 telnet://$mesh_address:7999"
}

backups_rollbacks_and_deletes_keep_working() {
    local size
    size=$(volume pgdata '.size_bytes / 1048576')
    set_volumes 'copies: 2, size: 128m' 'copies: 2, size: 128m, sync: true'
    exits 7 'cannot be shrunk' apply
    set_volumes "copies: 2, size: ${size}m" 'copies: 2, size: 128m, sync: true'

    jaco volume backup notes/pgdata "$work/saved.tar.gz" >/dev/null
    soon sql 'CREATE TABLE IF NOT EXISTS later ()' >/dev/null
    jaco volume move notes/pgdata "$(standby pgdata)" >/dev/null
    is_whole
    # A restore discards the notes after its backup.
    jaco stop notes/web --wait >/dev/null
    jaco volume backup notes/pgdata "$work/latest.tar.gz" >/dev/null
    jaco volume restore notes/pgdata "$work/saved.tar.gz" >/dev/null
    soon refuses 'relation "later" does not exist' sql 'SELECT * FROM later'
    jaco volume restore notes/pgdata "$work/latest.tar.gz" >/dev/null
    jaco start notes/web --wait >/dev/null
    is_whole

    jaco rollback notes --to 1 --wait >/dev/null
    is_whole
    exits 7 'in use' jaco volume remove notes/pgdata
    jaco delete notes --wait >/dev/null
    apply
    is_whole
}

has_no_copies() {
    local host
    for host in host{1,2,3}; do
        lacks notes on "$host" ls /var/lib/jaco-volumes && lacks jaco on "$host" sh -c 'echo /dev/copies/*' || return
    done
}

replication_is_turned_off_and_on_and_the_volumes_are_removed() {
    set_volumes 'copies: 1' 'copies: 1'
    measure 'turning replication off' apply
    soon prints '' states
    has_every_write
    soon has_no_copies

    set_volumes 'copies: 2, size: 256m' 'copies: 2, size: 128m, sync: true'
    apply
    is_whole
    jaco delete notes --wait >/dev/null
    jaco volume remove notes/pgdata >/dev/null
    jaco volume remove notes/./uploads >/dev/null
    soon has_no_copies

    # New volumes are replicated from their first write.
    old_note=$(head -n 1 "$work/rows")
    : >"$work/acknowledged"
    apply
    is_whole
    says 'copied into the volume once' inside web 'cat /app/uploads/seed.txt'
    prints 0 sql "SELECT count(*) FROM notes WHERE body = '$old_note'"
}
