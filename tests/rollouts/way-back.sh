# shellcheck shell=bash disable=SC2154 # common.sh sets the variables.
# Like Alembic, this migration refuses a schema that is newer than itself.
release() {
    cat >compose.yml <<END
services:
  migrate:
    {$image, volumes: ['data:/data'], command: [sh, -c, '! [ -e /data/$(($1 + 1)) ] && touch /data/$1']}
  web:
    {$image, volumes: ['data:/data'], command: [sh, -c, '$2'], deploy: {update_config: {monitor: 3s}},
     depends_on: {migrate: {condition: service_completed_successfully}}}
volumes: {data: {}}
END
}
settings "$route"
release 1 start
apply
release 2 'exit 3'
exits 9 'exited with code 3*Revision 1 is active again' apply
soon is_active
visit
release 1 start
apply
prints $'1\n2' inside web 'ls /data'
