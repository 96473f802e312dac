# Makes the releases, the image and the project of the tests, in $shared. Every host sees that folder as /shared.

releases=https://$net.254
# The cases pack unoptimised programs over a dozen times.
export GZIP_LEVEL=1

# release NAME VERSION FEATURE_LEVEL FORMATS [SCRIPT]: this build, passing for another version. SCRIPT runs before the daemon starts.
release() {
    local programs=$work/programs-$1
    mkdir "$programs"
    ln "$shared/built/jaco" "$programs/jaco"
    printf '%s\n' '#!/bin/sh' "[ \$# != 0 ] || { ${5:-:}; }" "exec /shared/built/jacod --as-version $2 --feature-level $3 \"\$@\"" |
        install -m 755 /dev/stdin "$programs/jacod"
    VERSION=$2 FEATURE_LEVEL=$3 FORMATS=$4 NATIVE=$shared/built packaging/pack "$arch" "$programs" "$shared/$1"
    VERSION=$2 FEATURE_LEVEL=$3 sign "$1"
}

sign() { packaging/sign "$shared/$1" "$work/${2:-release}.key" "$work/${2:-release}.pub"; }

make_releases() {
    local key
    mkdir -p "$shared/built"
    for key in release stranger; do minisign -G -W -s "$work/$key.key" -p "$work/$key.pub" >/dev/null; done
    strip -o "$shared/built/jaco" "$built/jaco"
    strip -o "$shared/built/jacod" "$built/jacod"
    packaging/pack "$arch" "$shared/built" "$shared/this" &
    release next "$next" $((FEATURE_LEVEL + 1)) 'tar deb rpm'
    release broken "$next" $((FEATURE_LEVEL + 1)) 'tar deb' 'exit 1'
    # This one joins the cluster and writes to its log before it dies.
    release short-lived "$next" $((FEATURE_LEVEL + 1)) tar '(sleep 3; kill -9 $$) & :'
    wait $!
    sign this
    cp -r "$shared/next" "$shared/forged"
    VERSION=$next sign forged stranger
    cp -r "$shared/next" "$shared/changed"
    for key in "$shared"/changed/jaco*; do echo >>"$key"; done
}

serve_releases() {
    openssl req -x509 -newkey ed25519 -nodes -days 2 -subj /CN=releases -addext "subjectAltName=IP:$net.254" \
        -keyout "$work/server.key" -out "$shared/server.crt" 2>/dev/null
    ip netns exec $switch python3 "$here/outside.py" serve "$shared" "$shared/server.crt" "$work/server.key" >"$work/server.log" 2>&1 &
    disown
}

make_project() {
    local image=$work/image applet
    mkdir -p "$image"/{bin,www,data} "$shared/shop"
    cp /bin/busybox "$image/bin"
    for applet in sh httpd cat sleep; do ln -s busybox "$image/bin/$applet"; done
    echo hello >"$image/www/index.html"
    echo 'shop_orders_total 42' >"$image/www/metrics"
    tar -C "$image" -cf "$shared/image.tar" .
    local service='image: "jaco.test/web:1", pull_policy: never, stop_signal: SIGKILL, command: [/bin/httpd, -f, -p, "8080", -h, /www]'
    cat >"$shared/shop/compose.yml" <<END
services:
  web: {$service, deploy: {replicas: 3}, labels: {jaco.io/metrics-port: "8080"}}
  db: {$service, volumes: ["data:/data"]}
volumes: {data: {}}
END
    echo '{deployment: shop, routes: [{domain: shop.test, service: web, port: 8080, tls: off}]}' >"$shared/shop/jaco.yaml"
}

# new_host N SUITE: a bare server that trusts the server of releases, and has the image.
new_host() {
    boot "$1" "$2"
    on "$1" sh -ec 'cat /shared/server.crt >>/etc/ssl/certs/ca-certificates.crt; docker import /shared/image.tar jaco.test/web:1' >/dev/null
}

# The programs under test are not built as a release, so they have no key of their own.
give_key() { on "$1" install -D -m 644 /shared/this/release.pub /etc/jaco/release.pub; }
