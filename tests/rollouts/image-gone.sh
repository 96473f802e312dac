# A rollback to a revision whose image is gone is aborted like any bad release.
on_host2='deploy: {placement: {constraints: [node.hostname == host2]}, update_config: {monitor: 1s}}'
docker tag jaco.test/web:1 jaco.test/web:gone
web "$on_host2"
sed -i s/web:1/web:gone/ compose.yml
apply
web "$on_host2"
apply
before=$(replicas web container_id)
soon docker rmi jaco.test/web:gone
exits 9 'web:gone*Revision 2 is active again' jaco rollback "$name" --wait
soon is_active
prints "$before" replicas web container_id
