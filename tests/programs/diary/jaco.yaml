deployment: diary
services:
  - {name: app, placement: hosts, hosts: [host3]}
  - {name: oldest, placement: hosts, hosts: [host1]}
  - {name: newest, placement: hosts, hosts: [host2]}
