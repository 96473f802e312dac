# shellcheck shell=bash disable=SC2154,SC2034 # tests/systemd/suite.sh sets the variables, and the fixtures read $laptop_directory.
# The case about single sign-on, with a real provider and Chromium.

node_path=NODE_PATH=/var/cache/jaco-lab/node/node_modules

# The client of someone who has no context yet. It runs beside the browser.
newcomer() { outside env "XDG_CONFIG_HOME=$work/newcomer" "$shared/built/jaco" "$@"; }

# browse USER URL: logs in at the provider, and prints the page on which the browser ends.
browse() { outside env "$node_path" node tests/dashboard/sso-login.cjs "$1" "$2" "$net.2"; }

# log_in USER ARGUMENT…: runs `jaco login`, and follows its link.
log_in() {
    newcomer login --no-browser "${@:2}" >"$work/login.log" 2>&1 &
    soon grep -q '^https' "$work/login.log" || { cat "$work/login.log"; return 1; }
    browse "$1" "$(grep '^https' "$work/login.log")" >/dev/null
    wait $! || { cat "$work/login.log"; return 1; }
    cat "$work/login.log"
}

start_provider() {
    in_background provider "$node_path" node tests/dashboard/sso-provider.cjs "$issuer" "$work"
    provider=$!
    soon outside curl -fks --noproxy '*' -o /dev/null "$issuer/jwks"
}

stop_provider() {
    kill "$provider"
    soon test ! -e "/proc/$provider"
}

job_token() { outside curl -fks --noproxy '*' --json "$1" "$issuer/job"; }

# as_job NODE_ADDRESS ID_TOKEN: logs in as the CI guide's job does.
as_job() {
    on_laptop <<<"export XDG_CONFIG_HOME=/nonexistent JACO_SERVER=$1 JACO_CA_FINGERPRINT=${flags[3]} ID_TOKEN=$2
        $(block 'jaco login'); jaco whoami"
}

people_and_jobs_log_in_through_a_real_provider() {
    local issuer=https://$hub:8443 provider flags audience id_token
    laptop_directory=/home/dev
    start_provider
    echo sesame | write secret.txt
    page docs/guides/sso.md
    block 'jaco sso add' https://login.example.org "$issuer --issuer-ca /shared/root.crt" | on_laptop >"$work/sso.log"
    read -ra flags < <(sed -n 's/^ *jaco login //p' "$work/sso.log")

    soon visit https://jaco.example.org/login >/dev/null
    says 'sso:corp:ada@example.org:*admin*Log out*Deployments' browse ada https://jaco.example.org/
    says 'No rule lets eve@example.org log in' browse eve https://jaco.example.org/
    says 'sso:corp:bob@example.org:*(deployer of shop)' log_in bob "${flags[@]}"
    says 'bob@example.org*DEPLOYER*shop' newcomer whoami
    exits 5 'shop' newcomer stop blog
    says 'SSO_LOGIN*sso:corp:bob@example.org:*sub=bob' jaco audit --type sso_login

    page docs/guides/deploying-from-ci.md
    block 'jaco sso add' https://token.actions.githubusercontent.com "$issuer --issuer-ca /shared/root.crt" | on_laptop >"$work/sso.log"
    audience=$(grep -o 'jaco:.*' "$work/sso.log")
    id_token=$(job_token "{\"aud\": \"$audience\", \"ref\": \"refs/heads/main\"}")
    says 'sso:github:acme/shop:*DEPLOYER*shop' as_job "$net.1" "$id_token"
    refuses 'already been used' as_job "$net.3" "$id_token"
    refuses 'no rule lets' as_job "$net.3" "$(job_token "{\"aud\": \"$audience\", \"ref\": \"refs/heads/other\"}")"
    refuses 'audience is not' as_job "$net.3" "$(job_token '{"aud": "other", "ref": "refs/heads/main"}')"

    stop_provider
    says bob newcomer whoami
    says dev jaco whoami
    says local on 1 jaco whoami
    # The provider now has a new signing key.
    start_provider
    says 'Logged in as sso:corp:ada' log_in ada
    jaco sso remove corp >/dev/null
    exits 5 revoked newcomer whoami
    stop_provider
}
