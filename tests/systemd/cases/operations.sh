# The cases about backups, metrics and traces.

backups='/var/backups/my jaco'
count_backups() { on 1 find "$backups" -name index.json | wc -l; }

backups_come_by_themselves_and_are_verified() {
    local set
    on 1 jaco exec shop/db /bin/sh -c 'echo precious >/data/file'
    exits 3 'would never trigger' on 1 jaco backup schedule --dir "$backups" --at 2001-01-01
    exits 3 'cannot parse --at' on 1 jaco backup schedule --dir "$backups" --at often
    exits 3 'special meaning to systemd' on 1 jaco backup schedule --dir '/a%h'
    on 1 install -d -o nobody /var/tmp/theirs
    exits 5 'owned or writable by another user' on 1 jaco backup schedule --dir /var/tmp/theirs/backups
    says pre_backup on 1 jaco backup schedule --dir "$backups" --keep 2 --at '*:*:0/2'
    soon prints 1 count_backups
    says 'replaces*--keep 2*Next:*Newest:*jaco-2' on 1 jaco backup schedule --dir "$backups" --keep 2 --at yearly
    for _ in 1 2; do soon unit_is 1 jaco-backup ActiveState inactive && on 1 sh -ec 'sleep 1; systemctl start jaco-backup'; done
    prints 2 count_backups

    says 'shop, revision 1*shop/data*files: 1*is intact' on 1 jaco backup verify "$backups"
    says 'restored with this recovery key' on 1 jaco backup verify "$backups" --recovery-key-file /shared/recovery.key
    refuses validation_failed on 1 jaco backup verify "$backups" --recovery-key-file /etc/hostname
    prints '' on 1 find /tmp -name 'jaco-verify-*'

    set=$(on 1 jaco backup verify "$backups" -q)
    soon on 1 jaco exec shop/db /bin/sh -c 'echo lost >/data/file'
    refuses 'this is a cluster backup' on 1 jaco volume restore shop/data "$set/cluster.tar.gz"
    on 1 sh -ec "jaco volume restore -q shop/data '$set'/*@*.tar.gz" >/dev/null
    soon says precious on 1 jaco exec shop/db /bin/cat /data/file
    on 1 sh -ec "truncate -s -1 '$set'/*@*.tar.gz"
    refuses 'is corrupt' on 1 jaco backup verify "$set"
    on 1 truncate -s -1 "$set/cluster.tar.gz"
    refuses backup_incompatible on 1 jaco backup verify "$set/cluster.tar.gz"

    # The disk goes away, and its mount point stays.
    on 1 sh -ec 'mkdir /mnt/disk; mount -t tmpfs -o mode=700 tmpfs /mnt/disk'
    on 1 jaco backup schedule --dir /mnt/disk --no-volumes --at yearly >/dev/null 2>&1
    on 1 sh -ec 'systemctl start jaco-backup; umount /mnt/disk'
    refuses failed on 1 systemctl start jaco-backup
    says FAILED on 1 jaco backup schedule
    prints '' on 1 ls -A /mnt/disk
    on 1 systemctl reset-failed jaco-backup
    says 'has no backup schedule' on 1 jaco backup schedule --off
    soon all_ready 1
}

# It has no schedule, so that no case meets a backup that it has not asked for.
make_repository() {
    local host
    cp /usr/bin/restic /usr/lib/openssh/sftp-server "$shared"
    for host in 1 2 3; do on $host install /shared/restic /shared/sftp-server /usr/local/bin; done
    says 'repository at' on 1 jaco backup init /var/lib/backups --node node1 --recovery-key-file /shared/recovery.key
    on 1 jaco backup set --off >/dev/null
}

# The fresh host is a trial beside the living cluster, and has a copy of its repository.
one_command_restores_the_cluster_on_a_fresh_host() {
    local restore=(jaco restore --repository /var/lib/backups --recovery-key-file /shared/recovery.key --yes)
    new_host 6 "$(oldest_debian)"
    install_on 6 "$installed" >/dev/null
    exits 9 'restic is not installed' on 6 "${restore[@]}"
    make_repository
    on 6 install /shared/restic /shared/sftp-server /usr/local/bin
    soon on 1 jaco exec shop/db /bin/sh -c 'echo saved >/data/file'
    says 'Backed up shop' on 2 jaco backup now
    on 1 tar -C /var/lib -c backups | on 6 tar -C /var/lib -x

    exits 7 'belongs to cluster' on 1 "${restore[@]}"
    says 'Restored shop/data on node6' on 6 "${restore[@]}"
    soon says saved on 6 jaco exec shop/db /bin/cat /data/file
    says 'backups are paused' on 6 jaco status
    unit_is 6 jaco.service UnitFileState enabled
    power_cut 6
}

query() { outside curl -fsS localhost:9090/api/v1/query --data-urlencode "query=$1" | jq -er '.data.result[0].value[1]'; }
scrape() { outside curl -sS --cacert "$work/prometheus/jaco-ca.crt" -o /dev/null -w '%{http_code}' "https://$net.1:7000/metrics" "$@"; }

prometheus_finds_nodes_and_workloads() {
    local folder=$work/prometheus prometheus expression name unmeasured='^$'
    make_repository
    on 1 jaco backup now >/dev/null
    cp -r packaging/monitoring "$folder"
    on 1 jaco token issue --name prometheus --role viewer -q >"$folder/jaco.token"
    on 1 cat /var/lib/jaco/node/ca.crt >"$folder/jaco-ca.crt"
    sed -i "s/192.0.2.1/$net.1/; s/15s/3s/" "$folder/prometheus.yml"
    says 'SUCCESS' promtool check config "$folder/prometheus.yml"
    says 'SUCCESS' promtool test rules "$here/alerts-test.yml"
    ip netns exec $switch prometheus --config.file "$folder/prometheus.yml" --storage.tsdb.path "$folder/data" >"$folder/log" 2>&1 &
    prometheus=$!

    prints 401 scrape
    prints 404 scrape --request-target /ready
    prints 401 scrape -H "Authorization: Bearer $(printf '%064d' 0)"
    on 1 jaco token issue --name scraper --role viewer --context-file /root/scraper.yaml >/dev/null
    on 1 cat /root/scraper.yaml | sed -n 's/^ *//; /-----BEGIN/,/-----END/p' >"$folder/all.pem"
    awk '/BEGIN CERT/ { n++ } n >= 2 || /PRIVATE/ { print }' "$folder/all.pem" >"$folder/client.pem"
    prints 200 scrape --cert "$folder/client.pem"
    on 1 jaco token revoke scraper >/dev/null
    prints 401 scrape --cert "$folder/client.pem"

    soon prints 3 query 'sum(up{job="jaco"})'
    soon prints 126 query 'sum(shop_orders_total{job="shop/web"})'
    soon prints 4 query 'count(jaco_container_restarts)'
    if ! on 1 grep -qw memory /sys/fs/cgroup/cgroup.controllers; then
        echo 'SKIPPED systemd::prometheus_finds_the_usage_of_containers: cgroup v2 has no controllers here'
        unmeasured='jaco_container_(cpus|memory)'
    fi
    while read -r expression; do
        soon query "${expression//\$__rate_interval/1m}" >/dev/null
    done < <(jq -r '.panels[].targets[].expr' "$folder/dashboard.json" | grep -vE "$unmeasured")
    # This cluster has no certificate.
    for name in $(grep expr: "$folder/alerts.yml" | grep -oE 'jaco_[a-z_]+' | grep -v certificate); do query "$name" >/dev/null; done
    kill $prometheus
}

traces_reach_a_collector() {
    outside python3 "$here/outside.py" collect >"$work/traces" &
    disown
    on 1 sh -ec "systemctl set-environment JACO_OTLP_ENDPOINT=$net.254:4317; systemctl restart jaco; jaco node label node1 traced=yes" >/dev/null
    soon grep -qa /jaco.v1.NodeLabels/Change "$work/traces"
    soon grep -qa commit "$work/traces"
    on 1 systemctl unset-environment JACO_OTLP_ENDPOINT
    soon all_ready 1
}

# On the oldest Debian that runs the programs, and on 13. The engines of 12 and 13 read the journal in different ways.
the_journal_and_the_stored_logs_both_get_each_line() {
    local host
    mkdir "$shared/journal"
    cat >"$shared/journal/compose.yml" <<'END'
services:
  talk:
    image: jaco.test/web:1
    pull_policy: never
    deploy: {mode: global}
    logging: {driver: journald, options: {tag: talker}}
    command: [/bin/sh, -c, 'trap "echo last; exit" TERM; busybox seq 1 1500; echo error >&2; sleep 1000 & wait']
END
    on 1 sh -ec 'cd /shared/journal; jaco apply --wait --quiet' >/dev/null
    for host in 1 2; do
        soon says '1500' on $host journalctl --quiet --identifier talker --output cat
        soon says '1500' on $host jaco logs journal-talk-node$host --grep 1500
        on $host sh -ec 'jaco exec journal-talk-$(hostname) /bin/sh -c "echo more >/proc/1/fd/1"; systemctl restart jaco'
        soon all_ready 1
    done
    on 1 jaco delete journal --wait >/dev/null
    for host in 1 2; do
        on 1 jaco logs journal --revision 1 -o json | jq -r "select(.host == \"node$host\") | .line" | sort |
            diff - <({ seq 1 1500; printf '%s\n' error more last; } | sort)
    done
}
