# Builds a service from the images of two others, and from an additional directory. `$builder` has the newest engine.
# shellcheck shell=bash disable=SC2154 # common.sh sets `name`, and the caller `builder`.
jaco node label "$builder" builder=true
mkdir base assets site shared
echo 'services:
  app:
    build: {context: site, additional_contexts: {assets: "service:assets", shared: ./shared}}
    stop_signal: SIGKILL
  assets: {build: assets, scale: 0}
  base: {build: base, image: "jaco.test/chain:1", pull_policy: build, scale: 0}' >compose.yml
printf 'FROM jaco.test/web:1\nCOPY version /base\n' >base/Dockerfile
printf 'FROM scratch\nCOPY version /\n' >assets/Dockerfile
printf 'FROM jaco.test/chain:1\nCOPY --from=assets /version /assets\nCOPY --from=shared version /shared\n' >site/Dockerfile
for folder in base assets shared; do echo -n 1 >$folder/version; done
versions() { jaco exec "$name/app" -- cat /base /assets /shared; }

# The engine has an older image with the tag of the base.
docker tag jaco.test/web:1 jaco.test/chain:1
apply
prints 111 versions
lacks Building apply
echo -n 2 >base/version
lacks 'Building assets' apply
prints 211 versions
echo -n 2 >shared/version
lacks 'Building [ab][sa]' apply
prints 212 versions
echo -n 3 | tee assets/version shared/version
apply --build=local
prints 233 versions
lacks Building apply

sed -i 's/pull_policy: build/pull_policy: missing/' compose.yml
says 'base, which is not rebuilt' jaco apply --dry-run
sed -i 's/pull_policy: missing/pull_policy: build/' compose.yml

# No registry has the base of this project, so only the cluster can answer a pull.
printf 'FROM scratch\nCOPY version /base\n' >base/Dockerfile
sed -i 's/stop_signal: SIGKILL/scale: 0/' compose.yml
says 'Building app' jaco apply --pull
docker rmi jaco.test/chain:1
jaco delete "$name" --wait
jaco node label "$builder" builder-
