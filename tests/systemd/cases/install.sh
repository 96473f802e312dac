# The cases about packages, and about the daemon's life under systemd.

# install_on N RELEASE [FORMAT]: as docs/guides/install.md describes it.
install_on() { on "$1" sh -ec "cd /tmp; curl -fsSO $releases/this/install.sh; sh install.sh $releases/$2 ${3:-}"; }
unit_is() { [ "$(on "$1" systemctl show --value -p "$3" "$2")" = "$4" ]; }
all_ready() { says 'READY*READY*READY' on "$1" jaco node list && prints 'shop active' on "$1" jaco status shop -q; }
# The release that the nodes have.
installed=this

# under_load COMMAND…: no request may fail meanwhile, and no container may start again.
# KILLED has an address for each time that the command kills a daemon of 0.0.3, which loses the one request that it is serving.
under_load() {
    local before client
    before=$(starts)
    touch "$work/load"
    outside python3 "$here/outside.py" load "$work/load" $net.{1,2,3} &
    client=$!
    "$@"
    rm "$work/load"
    wait $client
    prints "$before" starts
}

starts() { local host; for host in 1 2 3; do on $host sh -c 'docker ps --quiet | xargs -r docker inspect -f "{{.Name}} {{.State.StartedAt}}"'; done | grep -v spare | sort; }

form_cluster() {
    local host
    on 1 jaco cluster init --name test -o json | jq -r .recovery_key >"$shared/recovery.key"
    for host in 2 3; do on $host sh -c "$(on 1 jaco node issue-join-token | grep -o 'jaco node join.*')" >/dev/null; done
    soon prints 3 on 1 sh -c 'jaco node list | grep -c READY'
}

deploy() {
    local host
    on 1 jaco apply /shared/shop --wait -q >/dev/null
    for host in 1 2 3; do soon says hello outside curl -fsS -H 'Host: shop.test' $net.$host; done
}

a_bad_signature_or_digest_installs_nothing() {
    refuses 'is not signed with the key' install_on 1 forged
    refuses 'does not have the signed digest' install_on 1 changed
    on 1 test ! -e /usr/bin/jaco
}

# As after `cargo install`: the two programs, and nothing else.
bare_programs_run_a_project_and_doctor_names_what_they_lack() {
    local daemon
    new_host 4 "$(oldest_debian)"
    on 4 sh -ec 'mkdir -p /root/.cargo/bin; cp /shared/built/jaco /shared/built/jacod /root/.cargo/bin'
    says 'service*WARNING*lacks*jaco.service*the jaco user*make install' on 4 /root/.cargo/bin/jaco doctor
    on 4 /root/.cargo/bin/jacod >"$work/bare.log" 2>&1 &
    daemon=$!
    soon on 4 /root/.cargo/bin/jaco cluster status >/dev/null
    on 4 /root/.cargo/bin/jaco cluster init >/dev/null 2>&1
    on 4 /root/.cargo/bin/jaco apply /shared/shop --wait -q >/dev/null
    soon says hello outside curl -fsS -H 'Host: shop.test' $net.4

    # Whoever follows that advice gets a node that comes back by itself.
    copy_what_make_installs 4
    on 4 systemd-sysusers 2>/dev/null
    says 'service*WARNING*systemctl enable jaco' on 4 jaco doctor
    says 'belongs to a cluster' on 4 sh -s /usr/local/lib <packaging/activate
    power_cut 4
    wait $daemon 2>/dev/null || true
    boot 4
    soon says hello outside curl -fsS -H 'Host: shop.test' $net.4
    power_cut 4
}

# The hosts have no make, so they get its files, and the cases run its last step.
copy_what_make_installs() {
    make --silent install DESTDIR="$work/installed" PROGRAMS="$shared/built"
    tar -C "$work/installed" -c usr | on "$1" tar -C / -x --no-overwrite-dir
}

make_install_leaves_a_service_that_is_ready_for_init() {
    new_host 5 trixie
    copy_what_make_installs 5
    says 'Next: jaco doctor' on 5 sh -s /usr/local/lib <packaging/activate
    says 'the systemd units and the jaco user exist' on 5 jaco doctor
    on 5 jaco cluster init >/dev/null 2>&1
    on 5 jaco apply /shared/shop --wait -q >/dev/null
    on 5 systemctl disable --quiet jaco.service
    says 'systemctl restart jaco' on 5 sh -s /usr/local/lib again <packaging/activate
    unit_is 5 jaco.service UnitFileState disabled
    power_cut 5
}

# The scripts of the .rpm run here under Debian's rpm, which knows none of the packages that it needs.
the_rpm_installs_upgrades_and_removes() {
    says 'jaco cluster init' on 3 sh -c 'rpm --install --nodeps /shared/this/*.rpm'
    unit_is 3 jaco.socket ActiveState active
    on 3 systemctl enable --quiet --now jaco
    exits 7 'belong to a package' on 3 jaco self-upgrade --url $releases/next
    says "from $VERSION to $next" on 3 sh -c 'rpm --upgrade --nodeps /shared/next/*.rpm'
    says '/var/lib/jaco is kept' on 3 rpm --erase jaco
    prints '' on 3 find /usr/bin /usr/lib/systemd /etc/systemd -name 'jaco*'
    on 3 rm -r /var/lib/jaco
}

three_bare_hosts_become_a_cluster() {
    local host begun=$SECONDS
    says 'jaco cluster init' install_on 1 this
    says 'jaco cluster init' install_on 2 this
    says 'jaco cluster init' install_on 3 this tar
    for host in 1 2 3; do
        unit_is $host jaco.socket UnitFileState enabled
        unit_is $host jaco.service UnitFileState disabled
        unit_is $host jaco.service ActiveState inactive
        # A command starts the daemon, which must leave the ports of the ingress free.
        says uninitialized on $host jaco cluster status
        prints '' on $host ss -Hltn '( sport = 80 or sport = 443 )'
        says 'jacod is installed*the systemd units and the jaco user exist' on $host jaco doctor
        give_key $host
    done
    form_cluster
    echo "  three bare hosts were members after $((SECONDS - begun)) s"
    ((SECONDS - begun <= 120))
    unit_is 3 jaco.service UnitFileState enabled
    says 'allow\\-downgrade' on 1 zcat /usr/share/man/man1/jaco-cluster-upgrade.1.gz
    on 1 test -s /usr/share/bash-completion/completions/jaco
    deploy
}

the_same_programs_give_the_same_packages() {
    (umask 077 && TZ=Asia/Tokyo release again "$next" $((FEATURE_LEVEL + 1)) 'tar deb rpm')
    cmp "$shared"/{next,again}/SHA256SUMS
}

the_client_alone_runs_where_it_is_unpacked() {
    local name=jaco-client-$VERSION
    says "$name-$arch-linux.tgz" cat "$shared/this/SHA256SUMS"
    tar -C "$work" -xzf "$shared/this/$name-$arch-linux.tgz"
    prints 'bin/jaco' find "$work/$name" -type f -perm /111 -printf '%P\n'
    lacks jacod find "$work/$name" -printf '%P\n'
    test -s "$work/$name/LICENSE" -a -s "$work/$name/share/man/man1/jaco-apply.1.gz"
    env -i "$work/$name/bin/jaco" validate --compose "$shared/shop/compose.yml"
}

the_daemon_is_sandboxed() {
    local host
    for host in 1 2; do on $host systemd-analyze security --threshold 30 jaco.service | tail -n 1; done
}

# Only the replication helper loads DRBD.
a_cluster_without_replicated_volumes_starts_no_replication_helper() {
    local host
    lacks REPLICATED on 1 jaco volume list
    for host in 1 2 3; do
        unit_is $host jaco-replication.socket ActiveState active
        prints_nothing on $host journalctl --quiet --unit jaco-replication.service
        on $host test ! -e /var/lib/jaco-volumes
    done
}

restart_each() {
    local host
    for host in 1 2 3; do
        on $host systemctl restart jaco
        # The unit is ready only when the API answers.
        on $host curl -fsS localhost:7002/ready >/dev/null
        soon all_ready $host
    done
}

a_restart_refuses_no_connection() { under_load restart_each; }

kept_listeners_follow_the_key_for_ipv6() {
    on 3 sh -c 'echo "ipv6: false" >>/etc/jaco/jacod.yaml; systemctl restart jaco'
    says 0.0.0.0:80 on 3 ss -Hltn sport 80
    on 3 sh -c 'sed -i /^ipv6/d /etc/jaco/jacod.yaml; systemctl restart jaco'
    on 3 curl -sS --noproxy '*' --output /dev/null 'http://[::1]/'
    soon all_ready 3
}

# The unit's own 30 s are cut to 6 here.
the_watchdog_restarts_a_hung_daemon() {
    unit_is 2 jaco.service WatchdogUSec 30s
    on 2 sh -ec 'mkdir /run/systemd/system/jaco.service.d; printf "[Service]\nWatchdogSec=6s\n" >/run/systemd/system/jaco.service.d/test.conf
        systemctl daemon-reload; systemctl restart jaco; sleep 8'
    unit_is 2 jaco.service NRestarts 0
    on 2 systemctl kill --signal STOP --kill-who main jaco
    soon unit_is 2 jaco.service NRestarts 1
    on 2 sh -ec 'rm -r /run/systemd/system/jaco.service.d; systemctl daemon-reload; systemctl restart jaco'
    soon all_ready 2
}

serves_again() { all_ready "$1" && says shop-web on "$1" docker ps && says hello outside curl -fsS -H 'Host: shop.test' "$net.$1"; }

a_node_is_back_after_a_reboot_and_a_power_cut() {
    local host begun
    for host in 1 2; do
        if [ $host = 1 ]; then on $host systemctl reboot && soon is_off $host; else power_cut $host; fi
        begun=$SECONDS
        boot $host
        soon serves_again $host
        echo "  node$host had its replicas $((SECONDS - begun)) s after power came back"
        ((SECONDS - begun <= 60))
    done
}

a_removal_leaves_containers_and_data() {
    local before
    before=$(starts)
    says 'JACO is removed' on 1 dpkg --remove jaco
    unit_is 1 jaco.service ActiveState inactive
    unit_is 1 jaco.socket ActiveState inactive
    on 1 test -e /etc/jaco/jacod.yaml
    says '/var/lib/jaco is kept' on 1 dpkg --purge jaco
    prints '' on 1 find /usr/bin /usr/lib/systemd /etc/systemd -name 'jaco*'
    prints "$before" starts
    # The node is a member again as soon as it has its programs.
    install_on 1 "$installed" >/dev/null
    soon all_ready 1
    says 'is kept' on 3 sh -ec "tar -C /tmp -xf /shared/$installed/*.tar.gz; /tmp/jaco-*/install remove"
    prints '' on 3 find /usr/local /etc/systemd ! -type d -name '*jaco*'
}
