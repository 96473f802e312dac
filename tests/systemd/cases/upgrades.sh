# The cases about upgrades. Node 3 has the tarball, the others have the .deb.

versions() { on 1 jaco node list -o json | jq -r '[.nodes[].version] | join(" ")'; }
level() { on 1 jaco cluster status -o json | jq .feature_level; }
installed_files() { on "$1" find /usr/local/bin /usr/local/lib/systemd -type f -printf '%p %i\n'; }

a_refused_upgrade_touches_nothing() {
    local before
    before=$(installed_files 3)
    exits 9 'upgrade_verification_failed*not signed' on 3 jaco self-upgrade --url $releases/forged
    exits 9 'upgrade_verification_failed*digest' on 3 jaco self-upgrade --url "$releases/changed/jaco-$next-linux-$arch.tar.gz"
    exits 9 'node?: *not signed*No other node' on 3 jaco cluster upgrade --url $releases/forged
    exits 6 404 on 3 jaco self-upgrade --url $releases/missing
    exits 3 https:// on 3 jaco self-upgrade --url "http://$net.254/next"
    exits 7 'belong to a package' on 1 jaco self-upgrade --url $releases/next
    says "already at version $VERSION" on 3 jaco self-upgrade --url $releases/this
    # A disk with room for the installed programs, and not for the new ones.
    says 'No space left*nothing was changed*jaco?jacod' on 3 unshare --mount sh -ec "mkdir -p /full; mount -t tmpfs -o size=1m full /full
        touch /full/jaco /full/jacod; mount --bind /usr/local/bin/jacod /full/jacod
        if jaco self-upgrade --prefix /full --url $releases/next; then exit 1; fi; ls -A /full"
    prints "$before" installed_files 3
}

bad_releases() {
    local begun=$SECONDS first
    exits 9 "upgrade_failed*Rolled back to $VERSION" on 2 jaco cluster upgrade --url $releases/broken
    echo "  a release that does not start was gone again after $((SECONDS - begun)) s"
    ((SECONDS - begun <= 60))
    # The terminal goes away in the middle, and another node wants its turn.
    on 3 sh -c "echo \$\$ >/run/upgrade.pid; exec jaco self-upgrade --url $releases/short-lived" >"$work/first" 2>&1 &
    first=$!
    soon grep -q Restarting "$work/first"
    on 3 sh -c 'kill -HUP $(cat /run/upgrade.pid); kill -INT $(cat /run/upgrade.pid)'
    exits 7 'node3 is being upgraded' on 1 jaco cluster upgrade --url $releases/next
    wait $first || true
    says "Rolled back to $VERSION" cat "$work/first"
}

a_release_that_does_not_work_goes_back() {
    under_load bad_releases
    soon prints "$VERSION $VERSION $VERSION" versions
    says 'failed the post-upgrade health check*node3*failed the post-upgrade health check' on 1 jaco audit --type upgrade_failed
    soon all_ready 1
}

# As after a power cut during the trial of a broken release.
a_retry_keeps_the_way_back() {
    local before host
    before=$(starts)
    # The daemon is away for about node_down_after. If its replica could move, it would come back during the next case.
    for host in 1 2; do on 1 jaco node cordon node$host >/dev/null; done
    on 3 sh -ec 'cd /usr/local/bin; cp jacod jacod.good; mv jacod.good jacod.prev
        tar -xOf /shared/broken/*.tar.gz --wildcards "*/bin/jacod" >jacod.broken; chmod 755 jacod.broken
        mv jacod.broken jacod; ! systemctl restart jaco 2>/dev/null'
    exits 9 "Rolled back to $VERSION" on 3 jaco self-upgrade --url $releases/broken
    soon says 'node3*READY' on 1 sh -c 'jaco node list | grep node3'
    soon prints 'shop active' on 3 jaco status shop -q
    for host in 1 2; do on 1 jaco node uncordon node$host >/dev/null; done
    soon all_ready 3
    prints "$before" starts
}

a_power_cut_during_the_health_check_rolls_back() {
    local upgrade
    release stuck "$next" "$FEATURE_LEVEL" tar 'touch /run/jaco/stuck; exec sleep 600'
    on 3 jaco self-upgrade --url $releases/stuck >/dev/null 2>&1 &
    upgrade=$!
    soon on 3 test -e /run/jaco/stuck
    # The host's processes outlive its systemd for a moment, in which the upgrade would roll back by itself.
    on 3 pkill -KILL --exact jaco
    wait $upgrade || true
    on 3 test -d /var/lib/jaco/unverified-upgrade
    power_cut 3
    boot 3
    prints "$VERSION" on 3 jacod --version
    says 'interrupted before it passed its health check' on 3 journalctl -b -u jaco
    soon serves_again 3
    # A new attempt on the same node takes over its abandoned upgrade lock, and releases it.
    exits 9 "Rolled back to $VERSION" on 3 jaco self-upgrade --url $releases/broken
    soon serves_again 3
}

a_release_that_hangs_goes_back() {
    release hanging "$next" "$FEATURE_LEVEL" tar 'exec sleep 600'
    exits 9 "after 60 s*Rolled back to $VERSION" on 3 jaco self-upgrade --url $releases/hanging
    soon serves_again 3
}

# The daemon that fails here has told the leader of its higher feature level, as the last one that had the lower.
the_last_node_can_still_go_back() {
    local host
    for host in 1 2; do on $host sh -c 'dpkg --install /shared/next/*.deb' >/dev/null 2>&1; done
    exits 9 "Rolled back to $VERSION" on 3 jaco self-upgrade --url $releases/short-lived
    soon prints "$next $next $VERSION" versions
    prints "$FEATURE_LEVEL" level
    # The others return too, so that the next case has three nodes to upgrade.
    says NODE on 1 jaco cluster upgrade --url $releases/this --allow-downgrade
}

three_nodes_are_upgraded_under_load() {
    local leader
    leader=$(on 1 jaco cluster status -o json | jq -r .leader)
    under_load says "NODE*node?*node?*$leader *$VERSION *$next" on 1 jaco cluster upgrade --url $releases/next
    installed=next
    prints "$next $next $next" versions
    prints "$next" on 2 dpkg-query -W -f '${Version}' jaco
    prints "$VERSION" on 3 /usr/local/bin/jacod.prev --version
    soon prints $((FEATURE_LEVEL + 1)) level
}

a_downgrade_below_the_feature_level_is_refused() {
    exits 7 "cannot read this cluster's state, which is at level" on 3 jaco self-upgrade --url $releases/this --allow-downgrade
    refuses "cannot read this cluster's state of level" on 1 sh -c 'dpkg --install /shared/this/*.deb'
    refuses 'is older than' install_on 3 this
    prints "$next" on 1 jacod --version
}

two_at_once() {
    local other
    install_on 1 later >"$work/first" 2>&1 &
    other=$!
    install_on 2 later >"$work/second" 2>&1
    wait $other
}

packages_that_upgrade_at_once_take_turns() {
    local later=${next%.*}.$((${next##*.} + 1))
    release later "$later" $((FEATURE_LEVEL + 1)) 'tar deb'
    under_load two_at_once
    says 'Waiting for another node to finish upgrading' cat "$work"/{first,second}
    prints "$later $later $next" versions
    installed=later
}

# Only the third node still has the older version.
a_worker_is_upgraded_with_its_cluster() {
    local later=${next%.*}.$((${next##*.} + 1))
    on 1 jaco node demote node3 >/dev/null
    on 1 jaco node ingress node3 on >/dev/null
    soon refuses worker on 3 jaco status
    soon all_ready 1
    under_load says "node3 *$next *$later" on 1 jaco cluster upgrade --url $releases/later
    prints "$later $later $later" versions
    on 1 jaco node promote node3 >/dev/null
    soon on 3 jaco status >/dev/null
    soon all_ready 1
}

there_and_back() {
    local host
    exits 9 "Rolled back to $last" on 3 /shared/built/jaco self-upgrade --prefix /usr/local/bin --url $releases/this-short-lived
    # That release has no data plane, so it would never stop this one.
    soon prints 0 data_planes 3
    for host in 3 2 1; do
        soon all_ready 1
        says "from $last to $VERSION" on $host /shared/built/jaco self-upgrade --prefix /usr/local/bin --url $releases/this
    done
}

the_last_release_is_upgraded_and_comes_back() {
    local host last programs
    programs=$(tests/released/build)
    last=$("$programs/jacod" --version)
    release this-short-lived "$VERSION" "$FEATURE_LEVEL" tar '(sleep 4; kill -9 $$) & :'
    for host in 1 2 3; do power_cut $host && rm -rf "$work/node$host"; done
    for host in 1 2 3; do
        new_host $host "$([ $host = 1 ] && oldest_debian || echo trixie)"
        tar -C "$programs/root" -c . | on $host tar -C / -x --no-overwrite-dir
        on $host sh -ec 'systemd-sysusers 2>/dev/null; systemctl daemon-reload; systemctl start jaco'
        give_key $host
    done
    form_cluster
    deploy
    KILLED=$net.3 under_load there_and_back
    soon prints "$FEATURE_LEVEL" level
}
