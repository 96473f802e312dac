# shellcheck shell=bash
# Provides three emulated Debian machines as nodes, with systemd, Docker, and the kernel's DRBD and WireGuard.
: "${work:?} ${here:?} ${binaries:?}"
export label='emulated, real DRBD' soon_timeout=600 client_interval=2 client_timeout=60
declare -A emulators

outside() { "$@"; }
address() { echo "10.95.0.${1#host}"; }

# on HOST COMMAND…
on() {
    local connection line
    exec {connection}<>"/dev/tcp/$(address "$1")/23" || return
    # shellcheck disable=SC2016 # The machine expands it.
    printf '%s </dev/null 2>&1; printf "\\nexit code $?\\n"; exit\n' "$(printf '%q ' "${@:2}")" >&"$connection"
    while IFS= read -r -t "$soon_timeout" line <&"$connection" && [[ $line != 'exit code '* ]]; do
        [ -z "$line" ] || echo "$line"
    done
    exec {connection}>&-
    [ "$line" = 'exit code 0' ]
}

# The disk is prepared from outside, at native speed.
make_disk() {
    local program root=$work/root
    cp -al "$("$here/make-root")" "$root"
    for program in jaco jacod; do strip -o "$work/$program" "$binaries/$program"; done
    make --silent -C "$here/../.." install DESTDIR="$root" PROGRAMS="$work"
    install -D -t "$root/test" "$here/../../packaging/activate" "$here/boot"
    mkfs.ext4 -q -E lazy_itable_init=0,lazy_journal_init=0 -d "$root" "$work/disk" 8G >/dev/null
    rm -r "$root"
}

start_nodes() {
    local host
    make_disk
    ip link set lo up
    ip link add lan up type bridge
    ip address add 10.95.0.254/24 dev lan
    for host in host{1,2,3}; do
        cp --sparse=always "$work/disk" "$work/$host.disk"
        truncate --size 2G "$work/$host.lvm"
        mkfifo "$work/$host.monitor"
        ip tuntap add "$host" mode tap
        ip link set "$host" master lan up
        start_emulator "$host"
    done
    for host in host{1,2,3}; do
        soon on "$host" docker image inspect postgres:15 >/dev/null
        on "$host" /test/activate /usr/local/lib >/dev/null
    done
}

# The cloud kernel has NVMe and ext4 built in, so it needs no initramfs. Killing the emulator loses no write that the disk
# has completed, whether or not it was flushed. tests/drbd checks the flushes. If only one CPU is possible, QEMU 7 omits
# the guest's memory barriers.
start_emulator() {
    local options='root=/dev/nvme0n1 rw rootwait console=ttyS0 quiet panic=-1 mitigations=off net.ifnames=0'
    # As in the images of large clouds, a request to the disk never times out.
    options+=' nvme_core.io_timeout=4294967295'
    qemu-system-x86_64 -m 1536 -smp 1,maxcpus=2 -cpu qemu64,+rdrand -display none -monitor stdio \
        -chardev "file,id=log,path=$work/$1.log,append=on" -serial chardev:log \
        -netdev "tap,id=lan,ifname=$1,script=no,downscript=no" -device "virtio-net-pci,netdev=lan,mac=52:54:00:00:00:0${1#host}" \
        -drive "file=$work/$1.disk,format=raw,if=none,id=disk,cache=unsafe" -device nvme,serial=disk,drive=disk \
        -drive "file=$work/$1.lvm,format=raw,if=none,id=lvm,cache=unsafe" -device virtio-blk-pci,drive=lvm,write-cache=off \
        -kernel "$("$here/../kernel/fetch")/vmlinuz" -append "$options systemd.hostname=$1" <>"$work/$1.monitor" >/dev/null &
    emulators[$1]=$!
    disown
}

stop_nodes() { kill -KILL "${emulators[@]}" 2>/dev/null; }

power_off() {
    kill -KILL "${emulators[$1]}"
    soon test ! -e "/proc/${emulators[$1]}/fd/0"
}

power_on() { start_emulator "$1"; }
isolate() { ip link set "$1" nomaster; }
reconnect() { ip link set "$1" master lan; }
throttle_disks() { printf "block_set_io_throttle %s $2 0 0 0 0 0\n" disk lvm >"$work/$1.monitor"; }
hang_disks() { throttle_disks "$1" 1; }
release_disks() { throttle_disks "$1" 0; }
kill_daemon() { on "$1" systemctl kill --kill-whom main --signal KILL jaco; }

print_node() {
    tail -n 15 "$work/$1.log"
    soon_timeout=30 on "$1" sh -c 'cat /proc/drbd; journalctl --lines 30 --no-pager --output cat --unit "jaco*"'
}
