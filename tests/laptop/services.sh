# shellcheck shell=bash disable=SC2154,SC2034,SC2016 # The suite shares its variables, and the hosts expand the quoted ones.
# Stands in for the internet: Docker Hub, an ACME CA, and a Git server on the laptop's host.

hub=$net.253
tools=/shared/tools

# One certificate serves all these servers.
make_certificate() {
    local key=(-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 2)
    openssl req -x509 "${key[@]}" -subj /CN=internet -addext keyUsage=keyCertSign -keyout "$work/root.key" -out "$shared/root.crt"
    openssl req -x509 "${key[@]}" -subj /CN=servers -CA "$shared/root.crt" -CAkey "$work/root.key" -addext basicConstraints=CA:FALSE \
        -addext "subjectAltName=IP:$hub,DNS:registry-1.docker.io" -keyout "$work/servers.key" -out "$work/servers.crt"
} 2>/dev/null

in_background() {
    ip netns exec "$switch" env -i "PATH=$PATH" "${@:2}" >"$work/$1.log" 2>&1 &
    disown
}

start_internet() {
    make_certificate
    outside ip address add "$hub/24" dev br0
    jq -n --arg work "$work" --arg hub "$hub" '{version: 0.1, storage: {filesystem: {rootdirectory: "\($work)/hub"}},
        http: {addr: "\($hub):443", tls: {certificate: "\($work)/servers.crt", key: "\($work)/servers.key"}}}' >"$work/hub.yml"
    in_background hub docker-registry serve "$work/hub.yml"
    jq -n --arg work "$work" '{pebble: {listenAddress: ":14000", managementListenAddress: ":15000",
        certificate: "\($work)/servers.crt", privateKey: "\($work)/servers.key"}}' >"$work/pebble.json"
    in_background pebble PEBBLE_VA_NOSLEEP=1 PEBBLE_VA_ALWAYS_VALID=1 PEBBLE_WFE_NONCEREJECT=0 pebble -config "$work/pebble.json"
    soon outside curl -fks --noproxy '*' -o "$shared/acme.crt" "https://$hub:15000/roots/0"
    on 9 sh -ec "cat /shared/acme.crt >>/etc/ssl/certs/ca-certificates.crt; echo $net.2 notes.example.org shop.example.org jaco.example.org >>/etc/hosts
        useradd --create-home --shell /usr/bin/git-shell git; install -d -o git /home/git/.ssh"
    laptop sh -ec "git config --global user.name dev; git config --global user.email dev@example.org
        git config --global init.defaultBranch main; ssh-keyscan $net.9 >>.ssh/known_hosts 2>/dev/null"
    laptop cat .ssh/id_ed25519.pub | add_deploy_key
}

# find_internet N: lets a server resolve and trust Docker Hub.
find_internet() {
    on "$1" sh -ec "echo $hub registry-1.docker.io >>/etc/hosts; install -D /shared/root.crt /usr/local/share/ca-certificates/internet.crt"
}

# publish_images ARCHIVE: pushes the images of tests/images/make to Docker Hub.
publish_images() { outside python3 tests/laptop/push.py "$1" "https://$hub" "$shared/root.crt"; }

# publish_web TEXT: moves the tag web:1 to a small web server with this page.
publish_web() {
    local image=$work/web-$1
    mkdir -p "$image"/{bin,www}
    cp /bin/busybox "$image/bin"
    echo "$1" >"$image/www/index.html"
    tar -C "$image" -c . | on 1 docker import --change 'STOPSIGNAL SIGKILL' \
        --change "CMD [\"/bin/busybox\", \"httpd\", \"-f\", \"-p\", \"8080\", \"-h\", \"/www\"]" - web:1 >/dev/null
    on 1 sh -c 'docker push --quiet web:1 && docker rmi web:1' >/dev/null
}

add_deploy_key() { grep -o 'ssh-ed25519 .*' | on 9 sh -c 'cat >>/home/git/.ssh/authorized_keys'; }

# new_repository NAME: creates it on the Git server, and makes its clone the laptop's directory.
new_repository() {
    on 9 runuser -u git -- git init --quiet --bare --initial-branch main "/home/git/$1.git"
    laptop_directory=/home/dev laptop git clone --quiet "git@$net.9:$1.git" 2>/dev/null
    laptop_directory=/home/dev/$1
}

# write FILE: stores standard input on the laptop.
write() { laptop sh -c 'mkdir -p "$(dirname "$0")"; cat >"$0"' "$1"; }

# push MESSAGE: commits and pushes the laptop's directory.
push() { laptop sh -ec 'git add --all; git commit --quiet --allow-empty --message "$0"; git push --quiet --force origin HEAD' "$1"; }

# on_laptop: runs the commands on standard input.
on_laptop() { laptop env "PATH=$tools:/usr/local/bin:/usr/bin" bash -eo pipefail -c "$(cat)"; }

visit() { laptop curl --silent --show-error --fail --max-time 5 "$@"; }
