# Only host3 has a gpu.
gpu='resources: {reservations: {generic_resources: [{discrete_resource_spec: {kind: gpu, value: 1}}]}}'
web "deploy: {replicas: 2, $gpu}"
# Its daemon has just restarted with that setting. The node counts as ready all along, also before the leader has stored the gpu.
soon says "places replica/$name-web-0 on host3*finds no node" jaco apply --dry-run
jaco apply
soon says 'is not scheduled on any node*host1*resources: {gpu: 1}*host3*0 of 1 is free' jaco explain "$name-web-1"
jaco delete "$name" --wait

jaco node cordon host1
jaco node cordon host3
echo "{services: {web: {$image}, db: {$image, volumes: ['data:/data', /unnamed]}}, volumes: {data: {}}}" >compose.yml
apply
says 'is on host2*host1: it is cordoned' jaco explain "$name/web"
inside db 'touch /data/named-file /unnamed/unnamed-file'
jaco node uncordon host1
jaco node uncordon host3
exits 7 "$name-web-0*$name-db-0 stays: its data is on this node" jaco node drain host2
says 'rescheduled from host2 (node drained)' jaco explain "$name/web"
says "volume $name/data stays" jaco node drain host2 --force
soon inside db '! test -e /data/named-file'
says '/named-file' find /var/lib/docker/volumes
says '/unnamed-file' find /var/lib/docker/volumes
jaco node uncordon host2
