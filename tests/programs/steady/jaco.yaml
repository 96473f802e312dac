deployment: steady
services:
  - {name: db, placement: hosts, hosts: [host2]}
  - {name: twin, placement: hosts, hosts: [host1]}
