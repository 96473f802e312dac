# The test looks for "classified" on the disks of all hosts afterwards.
echo classified-key >key.txt
refuses '-e PASSWORD' apply
echo PASSWORD=classified-password >.env
refuses secret_not_found apply
printf classified-1 | jaco secret set token
jaco apply
soon says '`node.labels.disk == ssd` is not satisfied by host1,host2,host3' jaco status fleet -o json
jaco node label host3 disk=ssd
apply
says host3 replicas store host
says 'classified-1classified-passwordwelcome' inside api 'cat /run/secrets/token /run/secrets/password /motd'
says '70:71 400' inside agent 'stat -c "%u:%g %a" /run/secrets/tls/key'

agents=$(replicas agent container_id) api=$(replicas api container_id)
printf classified-2 | says 'Replacing the containers that use it in fleet' jaco secret rotate token
for host in 1 2 3; do soon says classified-2classified-2 jaco exec fleet-agent-host$host cat /tmp/reloaded; done
echo classified-new >key.txt
says 'secret/key value: (hidden) -> (hidden)' jaco apply --dry-run
apply
soon says classified-new inside agent 'cat /run/secrets/tls/key'
test "$(replicas agent container_id)" = "$agents"; test "$(replicas api container_id)" != "$api"
refuses 'fleet uses secret' jaco secret remove token
head -c 400K /dev/zero | refuses request_too_large jaco secret set large
jaco cluster rotate-key
applies site.conf api /etc/site.conf store /data/file

as() { XDG_CONFIG_HOME=$PWD/$1 jaco "${@:2}"; }
for role in viewer deployer; do
    jaco token issue --name $role --role $role --context-file $role.context >/dev/null
    as $role context import $role.context --name lab
    refuses permission_denied as $role --context lab volume backup fleet/store stolen.tar
done
refuses permission_denied as viewer --context lab run fleet/api true
refuses permission_denied as viewer --context lab cp fleet/api:/run/secrets/token stolen
echo other | refuses permission_denied as viewer --context lab secret rotate token
says welcome as deployer --context lab run fleet/api cat /motd
