# shellcheck shell=bash disable=SC2034 # The suites read the variables.
# Prepares a suite whose hosts run systemd, and removes the hosts when it ends. Source it from the top of the repository.

here=$PWD/tests/systemd built=${JACO_BIN_DIR:-$PWD/target/debug} arch=$(uname -m) boots=0
. packaging/facts.sh
next=${VERSION%.*}.$((${VERSION##*.} + 1))
work=$(mktemp -d "${TMPDIR:-/var/tmp}/jaco-systemd.XXXXXX")
shared=$work/shared
# shellcheck source=/dev/null
for part in ../projects/common hosts fixtures; do . "$here/$part.sh"; done
trap 'exit 130' INT TERM
# A reader of a long log may see its end only, so `finish` repeats the errors after the hosts' journals.
exec 2> >(tee --ignore-interrupts "$work/errors" >&2)

evidence() {
    local host
    for host in 1 2 3; do is_off $host || on $host journalctl -n 12 -u jaco -u 'jaco-data-plane*' -u jaco-upgrade -u jaco-backup --no-pager || true; done
}

finish() {
    local code=$?
    if [ $code != 0 ]; then
        evidence | cut -c 1-300
        echo "test ${JACO_CASES%%::*}::${case:-setup} ... FAILED; to repeat it: make case CASE='$JACO_CASES' ${JACO_SOAK:+JACO_SOAK=1}"
        tail -n 12 "$work/errors"
    fi
    if [ -n "${JACO_KEEP:-}" ]; then
        echo "the hosts stay until $work/keep is removed"
        touch "$work/keep"
        while [ -e "$work/keep" ]; do sleep 1; done
    fi
    stop_all
    rm -rf "$work"
    exit $code
}
trap finish EXIT

mkdir -m 755 "$shared"
roots=/var/cache/jaco-lab/roots

# run_cases SUITE
run_cases() {
    echo "$1: ready after $SECONDS s"
    for case in ${JACO_CASES//$1::/}; do
        begun=$SECONDS
        "$case"
        echo "test $1::$case ... ok ($((SECONDS - begun)) s)"
    done
}
