#!/usr/bin/env bash
# Sets up one host of the suite `sandboxes`. Usage: host.sh NUMBER ADDRESS_OF_HOST4 ADDRESS_OF_HOST1 RUNSC
# Host 4 has a public, a private and a link-local address, a web server on all of them, and the name server.
set -euo pipefail
number=$1 world=$2 first=$3 runsc=$4

echo "nameserver $world" >/etc/resolv.conf
for address in 203.0.113.9 198.51.100.9 192.168.77.9 192.168.78.9 169.254.7.7; do
    if [ "$number" = 4 ]; then ip address add $address/32 dev lo; else ip route add $address/32 via "$world"; fi
done
mkdir -p /tmp/www
echo reached >/tmp/www/index.html
busybox httpd -p 8099 -h /tmp/www
if [ "$number" = 4 ]; then
    dnsmasq --no-resolv --no-hosts --address="/boxes.test/$first" --address=/public.test/203.0.113.9 --address=/#/
fi
if [ "$number" = 1 ] && [ -e "$runsc" ]; then
    mkdir -p /etc/docker
    # Debian's runsc has no network stack of its own on new kernels (gvisor#10704). This is that of the container.
    jq --null-input --arg path "$runsc" \
        '{runtimes: {runsc: {$path, runtimeArgs: ["--platform=ptrace", "--network=host"]}}}' >/etc/docker/daemon.json
fi
