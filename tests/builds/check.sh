# Builds on the node $builder.
jaco node label "$builder" builder=true
printf 'GREETING=hello\nTOKEN=one\n' >.env
echo world >app/text
echo true >app/step
touch app/ignored

says 'Would build web' jaco apply --dry-run
says "Building web on $builder*token one, cache ?]*hello world*Applied revision: 1" jaco apply
echo more >app/ignored
says 'No changes' jaco apply --dry-run
lacks Building jaco apply

echo 'echo "no $((6 * 7))"; exit 3' >app/step
exits 9 'files to send: 1,*no 42*build_failed*nothing was applied' jaco apply
echo true >app/step
says 'No changes' jaco apply --dry-run

# Another deployment gets neither the layer that was made with the first one's secret, nor its cache mount.
says 'token two, cache ?]' jaco apply -p "other-$name" -e TOKEN=two

printf 'FROM jaco.test/web:1 AS wanted\nRUN --network=host true\n' >web.Dockerfile
exits 9 network jaco apply

jaco delete "$name"
jaco delete "other-$name"
jaco node label "$builder" builder-
