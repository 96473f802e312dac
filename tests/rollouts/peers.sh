# Each replica is healthy only when it reaches its peers, as in a database cluster.
cat >compose.yml <<'END'
services:
  web:
    image: jaco.test/web:1
    pull_policy: never
    deploy: {replicas: 4}
    hostname: "db{{ .Task.Slot }}"
    environment:
      PEERS: "{{ .Replica.Peers }}"
      VALUE: "{{.Replica.Index}} {{ .Replica.ID }} {{ .Replica.Service }} {{ .Replica.Deployment }} {{ .Other }} {{ .Replica.Node }}"
    volumes: ["data:/data"]
    healthcheck:
      test: 'IFS=,; for peer in $$PEERS db1; do wget -qO- $$peer:8080 || exit 1; done'
      interval: 2s
      retries: 30
volumes:
  data: {name: "{{ .Replica.ID }}"}
END
settings 'jobs: [{name: look, service: web, command: cat /data/mine}]'
apply
says 'db3 2 peers-web-2 web peers {{ .Other }} host' jaco exec peers-web-2 /www/cgi-bin/show
says 'PEERS=peers-web-0,peers-web-1,peers-web-3' jaco exec peers-web-2 env
for index in 0 1 2 3; do jaco exec "peers-web-$index" sh -c '! test -e /data/mine && touch /data/mine'; done
jaco job run peers/look
jaco volume backup peers-web-2 copy.tar
sed 's/replicas: 4/replicas: 0/' compose.yml >twin.yml
echo 'name: twin' >>twin.yml
mkdir -p twin && mv twin.yml twin/compose.yml && jaco apply twin
refuses 'at most 100 replicas' jaco scale peers/web=101
