# shellcheck shell=bash disable=SC2154,SC2016 # tests/systemd/suite.sh sets the variables, and the hosts expand the quoted ones.
# Prepares the laptop, the servers' accounts, and the packages.

make_packages() {
    mkdir "$shared/built"
    minisign -G -W -s "$work/release.key" -p "$work/release.pub" >/dev/null
    strip -o "$shared/built/jaco" "$built/jaco"
    strip -o "$shared/built/jacod" "$built/jacod"
    FORMATS=deb packaging/pack "$arch" "$shared/built" "$shared/this"
    sign this
}

# laptop COMMAND…: runs a command as the laptop's user, in $laptop_directory.
laptop() { on 9 runuser -u dev -- env -C "${laptop_directory:-/home/dev}" USER=dev HOME=/home/dev "$@"; }
jaco() { laptop jaco "$@"; }

# The servers are a, b, c, d and e. Server c is reached through a, as a user with sudo.
prepare_laptop() {
    on 9 sh -ec 'apt-get update; apt-get install --yes --no-install-recommends git curl ca-certificates
        cat /shared/server.crt >>/etc/ssl/certs/ca-certificates.crt
        useradd --create-home dev; cp /shared/built/jaco /usr/local/bin' >"$work/laptop.log" 2>&1
    laptop sh -ec 'mkdir -m 700 .ssh; ssh-keygen -q -t ed25519 -N "" -f .ssh/id_ed25519; cat >.ssh/config' <<END
Host a
  HostName $net.1
Host b
  HostName $net.2
Host c
  HostName $net.3
  ProxyJump root@a
Host d
  HostName $net.4
Host e
  HostName $net.5
END
    laptop sh -c "ssh-keyscan -t ed25519 $net.1 $net.2 $net.3 >.ssh/known_hosts 2>/dev/null"
}

# authorize N: lets the laptop's key log in as root, and as `admin`, who may use sudo.
authorize() {
    on 9 cat /home/dev/.ssh/id_ed25519.pub | on "$1" sh -ec 'useradd --create-home admin; echo "admin ALL=NOPASSWD: ALL" >/etc/sudoers.d/admin
        echo "127.0.1.1 $(hostname)" >>/etc/hosts
        mkdir -p /root/.ssh /home/admin/.ssh; tee /root/.ssh/authorized_keys >/home/admin/.ssh/authorized_keys'
}

new_server() {
    boot "$1" bare
    authorize "$1"
    laptop sh -c "ssh-keyscan -t ed25519 $net.$1 >>~/.ssh/known_hosts 2>/dev/null"
}

has_nothing_installed() {
    local host
    for host in "$@"; do on "$host" sh -c 'test ! -e /usr/bin/jaco -a ! -e /usr/sbin/dockerd -a ! -e /etc/jaco'; done
}

has_ready_nodes() { prints "$1" jq '[.nodes[] | select(.status == "ready")] | length' <(jaco node list -o json); }
