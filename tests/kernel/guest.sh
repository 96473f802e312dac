# shellcheck shell=bash
# Runs inside the node of tests/kernel/node. The arguments are the cases; the first failure ends the run.
mkdir /test/limits && cd /test/limits || exit
# shellcheck source=tests/projects/common.sh
. /test/common.sh
# shellcheck source=tests/kernel/limits.sh
. /test/limits.sh
# shellcheck source=tests/kernel/mesh.sh
. /test/mesh.sh
set -E
# The emulator is about ten times slower than its host.
soon_timeout=240

set_up() {
    ip link add eth0 up type veth peer name gateway
    ip link set gateway up
    ip address add 10.97.0.1/24 dev eth0
    ip route add default via 10.97.0.254
    tar -C /test/image -c . | docker import - jaco.test/busybox:1
    /test/activate /usr/local/lib
    systemctl start jaco
    jaco cluster init >/dev/null 2>&1
    deploy_limits
}

finish() {
    if (($? != 0)); then
        { journalctl --lines 40 --no-pager; tail -n 20 /var/tmp/*.log || true; } | cut -c 1-300
        echo "test ${case:-setup} ... FAILED"
    fi
    # Setting a terminal's attributes waits until its output is sent, which the power-off would not.
    stty -F /dev/ttyS0 sane
}

trap finish EXIT
set_up
echo "emulator: ready after $SECONDS s, on Linux $(uname -r)"
for case in "$@"; do
    started=$SECONDS
    "${case#*::}"
    echo "test $case ... ok ($((SECONDS - started)) s)"
done
