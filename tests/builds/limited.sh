# Follows "Deploying from CI". Every engine has jaco.test/private:1, and `as_ci` gives a shell the token.
echo 'services: {web: {image: "jaco.test/private:1", pull_policy: never, deploy: {replicas: 0}}}' >compose.yml
jaco apply -p foreign
token=$(jaco token issue --name shop-ci --deployment "$name" -q)
echo 'services: {web: {build: app, deploy: {replicas: 0}}}' >compose.yml
(
    as_ci
    says "$name" jaco whoami
    printf 'FROM scratch\nCOPY Dockerfile /\n' >app/Dockerfile
    says 'Applied revision: 1' apply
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
