# shellcheck shell=bash
# Runs the commands in the README of each example, and checks what a client receives.

# in_example NAME: changes to a copy of the example.
in_example() {
    in_new_folder "$1"
    cp -r "${repository:?}/examples/$1/." .
}

# Sends every request to this node, whatever its domain. Routes reach the ingress asynchronously, so errors are retried.
curl() { soon command curl --silent --show-error --fail --noproxy '*' --connect-to ::127.0.0.1: "$@"; }

static_site() {
    in_example static-site
    # ACME is disabled in this suite.
    openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 90 -subj /CN=example.org \
        -addext subjectAltName=DNS:example.org,DNS:www.example.org -addext basicConstraints=critical,CA:false \
        -keyout ../key.pem -out ../certificate.pem
    jaco certificate add ../certificate.pem ../key.pem
    local -x CURL_CA_BUNDLE=../certificate.pem
    page examples/static-site/README.md
    follow 'curl https://example.org/'
    printed 'Hello from JACO'
    prints '308 https://example.org/about' curl -o /dev/null -w '%{http_code} %{redirect_url}' https://www.example.org/about
    prints 'running running running' jq -r '[.replicas[].state] | join(" ")' <(jaco status static-site -o json)
    jaco certificate remove example.org
}

web_app() {
    in_example web-app
    page examples/web-app/README.md
    follow 'jaco secret set'
    printed '\["hello"\]'
}

worker() {
    in_example worker
    page examples/worker/README.md
    follow 'rpush tasks 1000'
    soon says 'task 1000: 332833500' jaco logs worker/worker
    prints '1 4' jq -r '.deployments[0].autoscaling[0] | "\(.min) \(.max)"' <(jaco status worker -o json)
}

scheduled_job() {
    in_example scheduled-job
    page examples/scheduled-job/README.md
    follow 'jaco job run'
    says 'GiB free' curl http://reports.localhost/latest.txt
}

previews() {
    in_example previews
    page examples/previews/README.md
    follow '--preview pr-42'
    printed 'This is production.*This is a preview.'
    jaco delete previews--pr-42 --wait
}

# The examples are independent and spend most of their time waiting, so they run concurrently.
all_examples() {
    local example pid pids=() failures=0
    for example in "${repository:?}"/examples/*/; do
        example=$(basename "$example")
        # The laptop suite deploys this one from Git, as the tutorial does.
        [ "$example" != notes ] || continue
        (
            said=$(mktemp)
            trap 'test $? = 0 || tail -n 40 "$said" >&9' EXIT
            "${example//-/_}"
        ) &
        pids+=($!)
    done
    for pid in "${pids[@]}"; do wait "$pid" || failures=$((failures + 1)); done
    ((failures == 0))
    remove_all
    jaco secret remove db_password
}
