# Follows "Deploying from CI". Every engine has jaco.test/private:1, and `as_ci` gives a shell the token.
# shellcheck shell=bash disable=SC2154 # common.sh sets `name`.
echo 'services: {web: {image: "jaco.test/private:1", pull_policy: never, deploy: {replicas: 0}}}' >compose.yml
jaco apply -p foreign
# shellcheck disable=SC2034 # `as_ci` reads it.
token=$(jaco token issue --name shop-ci --deployment "$name" -q)
echo 'services: {web: {build: app, deploy: {replicas: 0}}}' >compose.yml
(
    as_ci
    says "$name" jaco whoami
    printf 'FROM scratch\nCOPY Dockerfile /\n' >app/Dockerfile
    says 'Applied revision: 1' apply
    # shellcheck disable=SC2016 # The builder expands it.
    printf 'ARG A=private\nFROM jaco.test/$A:1\n' >app/Dockerfile
    exits 9 'denied by policy' apply
    printf 'FROM scratch\nCOPY --from=jaco.test/private:1 /bin /\n' >app/Dockerfile
    exits 9 'denied by policy' apply
    refuses permission_denied jaco apply -p foreign
)
says 'Applied revision: 2' apply
jaco token revoke shop-ci
jaco delete foreign
jaco delete "$name"
