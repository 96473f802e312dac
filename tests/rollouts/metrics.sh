# A node's metrics have the usage of its containers.
web 'deploy: {replicas: 3}'
apply
for figure in cpus_used memory_bytes; do soon says "jaco_container_$figure{deployment=?$name" curl -fsS localhost:7002/metrics; done
