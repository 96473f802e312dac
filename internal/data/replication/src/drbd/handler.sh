#!/bin/sh
# The kernel runs this for the events of all DRBD devices on the host, as: handler EVENT RESOURCE|minor-MINOR
# JACO installs it, and fills in the directory.
runtime='@RUNTIME@'

device=$runtime/${2#*-}
case $2 in
    jaco-* | minor-*) [ -d "$device" ] ;;
    *) false ;;
esac || {
    read -r previous <"$runtime/previous-handler"
    exec "${previous:-/sbin/drbdadm}" "$@"
}

[ "$1" = fence-peer ] || exit 0
# 4 means that the peer is fenced. That is true only during a promotion, which follows a commit.
[ ! -e "$device/promoting" ] || exit 4
# The kernel logs "fence-peer helper broken", and holds all I/O until JACO has committed and resumes it.
exit 1
