# What happens at an install, an upgrade and a removal. `pack` puts this file at the top of the scripts of the .deb, the .rpm and the
# tarball, so that all three behave alike. It sets `prefix`, `version` and `feature_level`, and must hold no percent sign, for rpm.

units=$prefix/lib/systemd/system

has_systemd() { [ -d /run/systemd/system ]; }

before_install() {
    [ -x "$prefix/bin/jacod" ] || return 0
    # A question to a stopped daemon would start it.
    if has_systemd && systemctl is-active --quiet jaco.service; then
        level=$("$prefix/bin/jaco" --socket /run/jaco/jaco.sock cluster status -o json 2>/dev/null |
            sed -n 's/.*"feature_level": *\([0-9]*\).*/\1/p')
        if [ "${level:-0}" -gt "$feature_level" ]; then
            echo "jaco $version supports feature level $feature_level, and cannot read this cluster's state of level $level." >&2
            exit 1
        fi
        # The installed programs have never run, so the way back stays as it is.
        running=$("$prefix/bin/jaco" --socket /run/jaco/jaco.sock node status 2>/dev/null | sed -n 's/^Version: *//p')
        [ -z "$running" ] || [ "$running" = "$("$prefix/bin/jacod" --version)" ] || [ ! -e "$prefix/bin/jacod.prev" ] || return 0
    fi
    # Programs that keep failing are no way back either.
    case $(systemctl is-active jaco.service 2>/dev/null) in
        activating | failed) [ ! -e "$prefix/bin/jacod.prev" ] || return 0 ;;
    esac
    # The way back, if the new daemon does not work.
    for file in "$prefix/bin/jaco" "$prefix/bin/jacod" "$units"/jaco*.service "$units"/jaco*.socket; do
        rm -f "$file.prev"
        ln "$file" "$file.prev"
    done
}

after_install() {
    systemd-sysusers "$prefix/lib/sysusers.d/jaco.conf"
    if [ "$prefix" = /usr ] && [ -e /usr/local/lib/systemd/system/jaco.service ]; then
        echo "Warning: another JACO in /usr/local hides this one. Remove its programs and units." >&2
    fi
    ! has_systemd || systemctl daemon-reload
    was_enabled=$(systemctl is-enabled jaco.service 2>/dev/null) || true
    is_member=$([ -e /var/lib/jaco/node/join.json ] && echo yes) || true
    [ -z "$is_member" ] || [ "$was_enabled" = masked ] || systemctl enable --quiet jaco.service
    if [ ! -e "$prefix/bin/jacod.prev" ]; then
        first_start
    elif [ "$prefix/bin/jacod" -ef "$prefix/bin/jacod.prev" ]; then
        echo "Warning: jaco $version did not work here, and the previous programs are back. Reinstall it to try again." >&2
    elif has_systemd && [ "$was_enabled" = enabled ] && [ -z "${JACO_CALLER_RESTARTS:-}" ]; then
        "$prefix/bin/jaco" --socket /run/jaco/jaco.sock upgrade-restart
    fi
}

first_start() {
    systemctl enable --quiet jaco.socket
    has_systemd || return 0
    systemctl start jaco.socket
    if [ -n "$is_member" ]; then
        systemctl start --no-block jaco.service
        [ ! -e /etc/systemd/system/jaco-backup.timer ] || systemctl enable --quiet --now jaco-backup.timer
    else
        echo "JACO $version is installed. Next: jaco doctor, then jaco cluster init"
        echo "or the command that \`jaco node issue-join-token\` prints on another node."
    fi
}

# The guard is left alone: it must still end exclusive containers, and then it ends by itself.
before_remove() {
    for unit in jaco-backup.timer jaco-reboot.socket jaco-upgrade.socket jaco.socket jaco.service jaco-data-plane.socket jaco-network.socket jaco-network.service jaco-replication.socket jaco-replication.service jaco-guard.socket; do
        ! has_systemd || systemctl stop "$unit" 2>/dev/null || true
        systemctl disable --quiet "$unit" 2>/dev/null || true
    done
    rm -f "$prefix/bin/jaco.prev" "$prefix/bin/jacod.prev" "$units"/jaco*.prev
}

after_remove() {
    ! has_systemd || systemctl daemon-reload
    echo "JACO is removed. Its containers go on running, and their volumes stay."
    echo "To take a member and its containers out of a cluster, run 'jaco node remove'"
    echo "while JACO is installed."
}

after_purge() {
    rm -f /etc/systemd/system/jaco-backup.timer /etc/systemd/system/jaco-backup.service
    [ ! -d /var/lib/jaco ] || echo "/var/lib/jaco is kept: it holds this node's keys and the cluster's state."
}
