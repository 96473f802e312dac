# Builds on the node $builder, and runs the image on all nodes.
# shellcheck shell=bash disable=SC2154 # The case sets `builder`, and common.sh `name`.
jaco node label "$builder" builder=true
printf 'GREETING=hello\nTOKEN=one\n' >.env
echo world >app/text
echo true >app/step
touch app/ignored

says 'Would build web' jaco apply --dry-run
says "Building web on $builder*token one, cache ?]*hello world*Applied revision: 1" apply
says 'host1 host2 host3' replicas web host
says "$name-web-host1" docker ps --filter label=team=web --format '{{.Names}}'
for host in host1 host2 host3; do says world jaco exec "$name-web-$host" cat /app/text; done
echo more >app/ignored
says 'No changes' jaco apply --dry-run
lacks Building jaco apply
container() { jaco get replica "$name-web-host1" -o json | jq -e '.. | .container_id? | strings'; }
before=$(container)
says 'Building web' apply --build
test "$(container)" = "$before"

# shellcheck disable=SC2016 # The step expands it.
echo 'echo "no $((6 * 7))"; exit 3' >app/step
exits 9 'files to send: 1,*no 42*build_failed*nothing was applied' jaco apply
says "build@$builder*no 42*Error: " jaco logs "$name/web" --source builds
echo true >app/step
says 'No changes' jaco apply --dry-run

# A link that leads out makes the context travel as an archive.
ln -s /etc/hostname app/link
echo 'readlink /app/link; exit 3' >app/step
exits 9 '/etc/hostname*build_failed' jaco apply
rm app/link
echo true >app/step

# Another deployment gets neither the layer that was made with the first one's secret, nor its cache mount.
sed -i 's/mode: global/replicas: 0/' compose.yml
says 'token two, cache ?]' jaco apply -p "other-$name" -e TOKEN=two

printf 'FROM jaco.test/web:1 AS wanted\nRUN --network=host true\n' >web.Dockerfile
exits 9 network jaco apply

jaco delete "$name" --wait
jaco delete "other-$name"
jaco node label "$builder" builder-
