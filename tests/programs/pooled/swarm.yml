# Swarm's virtual addresses and routing mesh need IPVS, which not every kernel has. So names lead to containers, and nginx asks again.
services:
  proxy:
    volumes: ["./nginx-swarm.conf:/etc/nginx/conf.d/default.conf:ro"]
    ports: [{published: 80, target: 80, mode: host}]
    deploy: &by-name {endpoint_mode: dnsrr}
  app: {deploy: *by-name}
  worker: {deploy: *by-name}
  cache: {deploy: *by-name}
  db: {deploy: *by-name}
