#!/bin/sh
# Runs as root on a server that jaco sets up over SSH. The arguments are a function and its arguments.
set -eu
export LC_ALL=C DEBIAN_FRONTEND=noninteractive PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin
# /tmp may forbid executables.
staging=/var/cache/jaco-setup
package=$staging/jaco.deb

fail() { echo "$*" >&2; exit 1; }
has() { command -v "$1" >/dev/null; }
data_dir() { sed -n "s/^data_dir: *[\"']\?\([^\"'#]*[^\"'# ]\).*/\1/p" /etc/jaco/jacod.yaml 2>/dev/null | grep . || echo /var/lib/jaco; }
is_member() { [ -e "$(data_dir)/node/join.json" ]; }

# An error of jaco continues on indented lines, and explains those of dpkg that follow.
last_errors() {
    awk '/^Error: [a-z_]+: / { found = 1; print; next } found && !/^  / { exit } found' "$staging/log" | grep . ||
        grep -iE '^E: |error|depends:|^jaco' "$staging/log" | tail -n 5 | grep . || tail -n 3 "$staging/log"
}

# The output goes to a file, so that a lost connection does not abort an installation halfway.
apt_get() {
    apt-get --yes --quiet -o DPkg::Lock::Timeout=300 -o APT::Sandbox::User=root -o Dpkg::Options::=--force-confold "$@" \
        >"$staging/log" 2>&1 </dev/null
}

facts() {
    [ -d /run/systemd/system ] || fail "it does not run systemd"
    echo "architecture=$(dpkg --print-architecture 2>/dev/null)"
    echo "installed=$(jacod --version 2>/dev/null)"
    echo "boot=$(cat /proc/sys/kernel/random/boot_id) $(uname -n)"
    ! is_member || echo member=yes
}

# stage [APT_OPTION…]: receives the package, and checks that it can be installed.
stage() {
    [ ! -e /usr/local/bin/jacod ] || fail "JACO is installed in /usr/local, which would hide the package; remove it first"
    install -d -m 700 $staging
    # The installation of an interrupted run may still be in progress.
    flock $staging true
    cat >$package
    needed=$(dpkg --print-architecture)
    [ "$(dpkg-deb --field $package Package 2>/dev/null)" = jaco ] || fail "the file is not a Debian package of JACO"
    found=$(dpkg-deb --field $package Architecture)
    [ "$found" = "$needed" ] || fail "its architecture is $needed, but the package is for $found"
    rm -rf $staging/root
    dpkg-deb --extract $package $staging/root
    $staging/root/usr/bin/jaco --socket /run/jaco/jaco.sock dial-stdio --help >/dev/null 2>$staging/log ||
        fail "the package is too old, or cannot run on this server: $(head -n 1 $staging/log)"
    is_current && return
    # A new server often updates its package lists at this time, and apt-get does not wait for that lock.
    for _ in $(seq 60); do
        if apt_get update || ! grep -q 'Could not get lock' $staging/log; then break; fi
        sleep 2
    done
    apt_get install --simulate --no-remove "$@" $package || fail "apt-get cannot install the package: $(last_errors)"
}

is_current() {
    [ "$(dpkg-query --show --showformat='${Status}' jaco 2>/dev/null)" = 'install ok installed' ] &&
        cmp -s $staging/root/usr/bin/jacod /usr/bin/jacod
}

# install_package [APT_OPTION…]
install_package() {
    exec 9<$staging
    flock 9
    is_current && return
    # Without this setting, every upgrade of Docker would stop the containers.
    if ! has dockerd && [ ! -e /etc/docker/daemon.json ]; then
        install -d /etc/docker
        echo '{"live-restore": true}' >/etc/docker/daemon.json
    fi
    # A power failure may have interrupted dpkg.
    dpkg --force-confold --configure --pending >$staging/log 2>&1 9<&- || true
    apt_get install --reinstall --no-remove "$@" $package 9<&- || fail "apt-get failed: $(last_errors)"
}

clean_up() { flock --nonblock $staging rm -rf $staging 2>/dev/null || true; }

# staged COMMAND…: prefers the binaries in the package to the installed ones.
staged() {
    PATH=$staging/root/usr/bin:$PATH
    "$@"
}

dial() { exec jaco --socket /run/jaco/jaco.sock dial-stdio; }

doctor() { jaco --socket /run/jaco/jaco.sock doctor --output json || true; }

# The daemon of an interrupted run has the ports. It belongs to no cluster, and starts again on demand.
probe() {
    ! is_member || fail "it has joined a cluster in the meantime"
    systemctl stop jaco.service 2>/dev/null || true
    exec jacod probe
}

# prepare [LINE…]: adds settings, and starts the daemon.
prepare() {
    [ $# = 0 ] || printf '%s\n' '' "$@" >>/etc/jaco/jacod.yaml
    systemctl enable --quiet jaco.service
    systemctl restart jaco.service 2>/dev/null || fail "jacod did not start: $(journalctl --unit jaco --output cat | grep '^jacod' | tail -n 1)"
}

"$@"
