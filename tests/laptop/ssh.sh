# shellcheck shell=bash disable=SC2154 # tests/systemd/suite.sh sets the variables.
# The cases about set-up over SSH, contexts, and the apt repository.

servers=root@a,root@b,admin@c
init() { jaco cluster init --name home --package /shared/this "$@"; }

a_failed_check_on_one_server_installs_nothing_on_any() {
    local other=aarch64
    [ "$arch" = x86_64 ] || other=x86_64
    exits 6 'root@d: cannot log in*No route to host' init --ssh root@a,root@d
    refuses 'Host key verification failed' init --ssh root@a,dev@localhost
    on 2 mv /etc/sudoers.d/admin /root
    refuses 'admin@b: cannot become root' init --ssh root@a,admin@b
    on 2 mv /root/admin /etc/sudoers.d
    FORMATS=deb packaging/pack $other "$shared/built" "$shared/foreign"
    refuses 'root@a: its architecture is * has no jaco_' jaco cluster init --ssh $servers --package /shared/foreign
    refuses 'its architecture is *, but the package is for' jaco cluster init --ssh root@a --package "/shared/foreign/$(ls "$shared/foreign")"
    refuses 'make package' jaco cluster init --ssh $servers
    refuses 'the same server as root@a' init --ssh "root@a,root@$net.1"
    on 2 hostname node1
    refuses 'root@b: another server or node is also named node1' init --ssh $servers
    on 2 hostname node2

    on 2 systemd-run --quiet --unit web --socket-property ListenStream=80 sleep 1000
    refuses 'root@b: port 80: in use' init --ssh $servers
    on 2 systemctl stop web.socket
    nsenter --target "$(init_of 2)" --net nft 'add table inet test; add chain inet test in { type filter hook input priority 0; }
        add rule inet test in udp dport 51820 drop'
    refuses "root@b: node1 cannot reach 51820/udp at $net.2" init --ssh $servers
    nsenter --target "$(init_of 2)" --net nft delete table inet test
    has_nothing_installed 1 2 3
    laptop test ! -e .config/jaco
}

# interrupt PATTERN COMMAND…: kills the laptop's jaco as soon as the command prints the pattern.
interrupt() {
    "${@:2}" >"$work/interrupted.log" 2>&1 &
    soon_timeout=200 soon grep -q "$1" "$work/interrupted.log" || { cat "$work/interrupted.log" >&2; return 1; }
    on 9 pkill -KILL -x jaco
    wait $! || true
}

# The client of a second cluster.
config=/home/dev/second
second() { laptop env XDG_CONFIG_HOME=$config jaco "$@"; }
set_up() { second cluster init --name second --package /shared/this --ssh "root@$net.6,admin@$net.7"; }

an_interrupted_set_up_is_completed_by_the_same_command() {
    local key
    new_server 6
    new_server 7
    interrupt 'installing' set_up
    key=$(laptop cat $config/jaco/second/recovery.key)
    interrupt 'joining the cluster' set_up
    says 'node6*READY*node7*READY*recovery.key' set_up
    says 'is ready' set_up
    prints "$key" laptop cat $config/jaco/second/recovery.key
    prints dev second token list -q
    prints_nothing on 9 sh -c 'pgrep -u dev -x ssh || true'
    says backup.tar.gz second backup export --file /home/dev/backup.tar.gz
    on 9 cat /home/dev/backup.tar.gz | on 6 sh -c 'cat >/tmp/backup.tar.gz'
    on 9 cat $config/jaco/second/recovery.key | on 6 sh -c 'cat >/tmp/recovery.key'
    says 'can be restored' on 6 jaco backup verify /tmp/backup.tar.gz --recovery-key-file /tmp/recovery.key
    power_cut 6
    power_cut 7
}

# The private addresses of this server lead nowhere, so it must use its public one.
a_server_is_added_from_a_signed_release_and_other_clusters_are_left_alone() {
    new_server 4
    refuses 'no release key' jaco node add root@d --package "$releases/this"
    laptop cp /shared/this/release.pub /home/dev/.config/jaco
    laptop sh -c 'mkdir -p /tmp/removed/jaco && cp -r .config/jaco/home /tmp/removed/jaco'
    refuses 'keys of another cluster' laptop env XDG_CONFIG_HOME=/tmp/removed jaco cluster init --name home --ssh root@d --package /shared/this
    on 4 sh -c 'ip link add a0 up type veth peer a1; ip address add 192.168.7.1/24 dev a0'
    on 4 sh -c 'echo admin:sesame | chpasswd; echo "admin ALL=ALL" >/etc/sudoers.d/admin'
    says 'node4*READY' laptop script -qec "jaco node add admin@d --package $releases/this" /dev/null <<<sesame
    says "listen_addr: $net.4:7000" on 4 cat /etc/jaco/jacod.yaml
    says 'node4*READY' jaco node add root@d
    says "$net.4:7000 via*admin@d" jaco context list

    refuses 'root@a: it already belongs to cluster home' laptop env XDG_CONFIG_HOME=/tmp/other jaco cluster init --ssh root@a
    says 'Imported context home' laptop env XDG_CONFIG_HOME=/tmp/other jaco context import --ssh root@b
    says dev-2 laptop env XDG_CONFIG_HOME=/tmp/other jaco whoami
    jaco node remove node4 >/dev/null 2>&1
    soon says uninitialized on 4 jaco cluster status
    on 4 sh -c 'echo "data_dir: /var/lib/jaco/other # moved" >>/etc/jaco/jacod.yaml; systemctl restart jaco'
    on 4 jaco cluster init --name other >/dev/null 2>&1
    refuses 'root@d: it already belongs to cluster other' jaco node add root@d
    power_cut 4
    jaco context set home --ssh $servers >/dev/null
}

a_context_works_with_port_7000_closed_and_a_server_down() {
    local begun
    nsenter --target "$(init_of 9)" --net nft 'add table inet test; add chain inet test out { type filter hook output priority 0; }
        add rule inet test out tcp dport 7000 drop'
    jaco context set home --server "$net.1" >/dev/null
    has_ready_nodes 3
    says "$net.1:7000,$net.2:7000,$net.3:7000" jaco context list
    power_cut 1
    begun=$SECONDS
    says dev jaco whoami
    echo "  the first command with node1 down took $((SECONDS - begun)) s"
    nsenter --target "$(init_of 9)" --net nft delete table inet test
    jaco context set home --no-ssh >/dev/null
    says dev jaco whoami
    boot 1
    find_internet 1
    jaco context set home --ssh $servers >/dev/null
    soon has_ready_nodes 3
}

an_upgrade_over_ssh_rolls_a_broken_package_back() {
    release broken "$next" "$FEATURE_LEVEL" deb 'exit 1'
    release next "$next" "$FEATURE_LEVEL" deb
    refuses 'Rolled back' jaco cluster upgrade --package /shared/broken
    soon has_ready_nodes 3
    says "NODE*node?*$VERSION*$next" jaco cluster upgrade --package /shared/next
    prints "$next" jq -r '[.nodes[].version] | unique | join(" ")' <(jaco node list -o json)
    refuses 'downgrade' jaco cluster upgrade --package /shared/this
}

publish() { make --silent apt-repository DIST="$shared/$1" REPOSITORY="$shared/apt" APT_KEY="$work/apt.key"; }

apt_installs_and_upgrades_from_the_signed_repository() {
    [ -e "$shared/next" ] || release next "$next" "$FEATURE_LEVEL" deb
    mkdir -m 700 "$work/gnupg"
    gpg --homedir "$work/gnupg" --quiet --batch --passphrase '' --quick-generate-key 'JACO test' ed25519 sign never
    gpg --homedir "$work/gnupg" --armor --export-secret-keys >"$work/apt.key"
    gpgconf --homedir "$work/gnupg" --kill all
    publish this
    new_server 5
    on 5 sh -ec 'apt-get update; apt-get install --yes curl ca-certificates; cp /shared/server.crt /usr/local/share/ca-certificates
        update-ca-certificates' >"$work/apt.log" 2>&1
    page docs/guides/install.md
    block 'apt-get install jaco' 'apt-get install' 'apt-get install -y' | on 5 env "APT=$releases/apt" sh -e >>"$work/apt.log" 2>&1
    on 5 jaco cluster init >/dev/null 2>&1
    publish next
    says "from $VERSION to $next" on 5 sh -c 'apt-get update && apt-get upgrade --yes'
    says "READY*$next" on 5 jaco node list
    sed -i 's/^Origin: .*/Origin: Stranger/' "$shared/apt/dists/stable/InRelease"
    refuses 'ignature' on 5 apt-get update --error-on=any
    power_cut 5
}
