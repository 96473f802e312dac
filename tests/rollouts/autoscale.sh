web 'cpus: 0.1'
settings "$route" 'services: [{name: web, autoscale: {min: 0, max: 3, cpu: 25, scale_up_after: 2s, scale_down_after: 4s}}]'
apply
soon prints '' replicas web state
visit
inside web 'touch /tmp/busy; (while [ -e /tmp/busy ]; do :; done) >/dev/null 2>&1 &'
has_grown() { visit >/dev/null && says 'running running' replicas web state; }
soon has_grown
jaco exec "$name-web-0" rm /tmp/busy
soon prints '' replicas web state
says 'no requests*a request arrived*cpu at' jaco audit --type autoscale

# A sleeping service answers with its old containers while a migration runs.
web 'cpus: 0.1, environment: {VALUE: new}'
echo 'jobs: [{name: migrate, service: web, pre_deploy: true, command: sleep 600}]' >>jaco.yaml
jaco apply
visit
refuses autoscale jaco scale "$name/web=2"
