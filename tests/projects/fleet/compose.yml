# A Swarm stack: an agent on every node, secrets in all forms, placement by labels.
services:
  agent:
    <<: &busybox { image: "jaco.test/web:1", pull_policy: never }
    command: sh -c 'trap "cat /run/secrets/token /etc/token >/tmp/reloaded" HUP; trap exit TERM; while :; do sleep 9 & wait; done'
    deploy: { mode: global, labels: { team: platform } }
    secrets: [token, { source: token, target: /etc/token }, { source: key, target: tls/key, uid: "70", gid: "71", mode: 0400 }]
  api:
    <<: *busybox
    secrets: [token, password]
    configs: [motd, { source: site, target: /etc/site.conf }]
  store:
    <<: *busybox
    environment: [ROUND]
    volumes: [store:/data]
    deploy: { placement: { constraints: [node.labels.disk == ssd] } }
secrets:
  token: { external: true }
  key: { file: ./key.txt }
  password: { environment: PASSWORD }
configs:
  motd: { content: welcome }
  site: { file: ./site.conf }
volumes: { store: }
