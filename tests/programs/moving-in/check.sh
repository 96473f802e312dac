# shellcheck shell=bash
# A project comes from docker compose with its data. Its anonymous volume and its SQLite file then survive ordinary commands.

name=${PWD##*/}
sql() { jaco exec "$name/db" psql --host localhost --username postgres --tuples-only --no-align --command "$1"; }
redis() { jaco exec "$name/cache" redis-cli "$@"; }
lite() { jaco exec "$name/$service" sqlite3 /app.db "$1"; }
sources() { jaco volume list -o json | jq -r '[.volumes[].volume] | join(" ")'; }
cache=$name/cache-0:/data
service=notes

# What `docker compose up` would have made.
project=com.docker.compose.project=$name
docker volume create --label "$project" --label com.docker.compose.volume=data "${name}_data"
# A volume with `name:` keeps the labels of the project and the key that it was first made for.
docker volume create --label com.docker.compose.project=older --label com.docker.compose.volume=exports "$name-dumps"
as_compose() {
    docker run --detach --network none --name "$name-$1-1" --label "$project" --label "com.docker.compose.service=$1" \
        --label com.docker.compose.container-number=1 "${@:2}"
}
as_compose db --env POSTGRES_PASSWORD=sesame --volume "${name}_data:/var/lib/postgresql/data" postgres:15
as_compose cache redis:7
docker run --detach --network none --name stranger --volume "$name-dumps:/dumps" python:3.11 sh -c 'echo shared >/dumps/note; sleep 1d'
soon docker exec "$name-db-1" psql --host localhost --username postgres --command "CREATE TABLE notes AS SELECT 'from compose' AS text"
soon says OK docker exec "$name-cache-1" redis-cli set key first
docker exec "$name-cache-1" redis-cli save
touch app.db

exits 3 "${name}_data on host1*--copy-compose-data" apply
exits 3 "docker compose -p $name stop" apply --copy-compose-data
docker stop "$name-db-1" "$name-cache-1"
exits 3 "running containers are using $name-dumps on host1;" apply --copy-compose-data
docker rm --force stranger
says "Would copy ${name}_data on host1" jaco apply --copy-compose-data --dry-run
apply --copy-compose-data
says shared inside db 'cat /dumps/note'
says 'from compose' sql 'SELECT * FROM notes'
says first redis get key
inside notes 'test -d /logs'
exits 7 "would write to volume jaco-own-$name-dumps" jaco apply -p staging
exits 7 'would write to host path /srv/moving-in/logs' jaco apply -p staging -e DUMPS=staging-dumps
says 'No changes' jaco apply --dry-run
says "$name/$name-dumps" sources

# What a run has written to its anonymous volume or its file stays.
jaco run "$name/cache" sh -c 'echo result >/data/of-run'
soon says "$name/cache-run-" sources
jaco volume backup "$(sources | grep -o "$name/cache-run-[^ ]*")" run.tar.gz
says of-run tar -tf run.tar.gz
jaco run "$name/notes" sh -c 'echo result >/app.db'
soon says "$name/notes-run-*:./app.db" sources
jaco volume remove "$(sources | grep -o "$name/notes-run-[^ ]*app.db")"

# The anonymous volume is backed up, and outlives a stop. The one that is empty goes at once.
lite "CREATE TABLE notes (text); INSERT INTO notes VALUES ('in a file')"
jaco volume backup "$cache" first.tar.gz
jaco stop "$name" --wait
soon lacks ':/empty' sources
jaco start "$name" --wait
says first redis get key

# It moves, and a restore can be undone.
redis set key second
redis save
jaco volume move "$cache" host2
soon says host2 replicas cache host
soon says second redis get key
jaco volume restore "$cache" first.tar.gz
soon says first redis get key
jaco volume restore "$cache" --undo
soon says second redis get key

# The file follows a rename, and takes no archive of a volume. The anonymous volume stays behind until it is pruned.
sed -i 's/^  notes:/  app:/; s/^  cache:/  redis:/; s|, "/srv/moving-in/logs:/logs"||' compose.yml
says "no service will mount $cache" apply
service=app
says 'in a file' lite 'SELECT * FROM notes'
file=$name/app-0:./app.db
refuses 'expected the archive of a single file' jaco volume restore "$file" first.tar.gz --discard
target=host2
[ "$(replicas app host)" != host2 ] || target=host1
jaco volume move "$file" "$target"
soon says "$target" replicas app host
soon says 'in a file' lite 'SELECT * FROM notes'
says "$cache on host2*$cache@" jaco volume prune "$name"
lacks "$cache" jaco volume list

# The delete makes the node look into the idle volume, and the removal comes during that look.
jaco exec "$name/redis" redis-cli save
jaco stop "$name" --wait
jaco delete "$name" --wait
jaco volume remove "$name/redis-0:/data"

# A restore makes a volume that has never existed, and its service starts where that is.
mkdir fresh
echo '{services: {cache: {image: "redis:7", volumes: ["data:/data"], deploy: {replicas: 0}}}, volumes: {data: }}' >fresh/compose.yml
(cd fresh && apply)
refuses 'use --node to specify where to create it' jaco volume restore fresh/data first.tar.gz
jaco volume restore fresh/data first.tar.gz --node host2
jaco scale fresh/cache=1 --wait
says host2 jaco status fresh/cache
says first jaco exec fresh/cache redis-cli get key

# Compose has run a folder through a link, with `-p prod`. Its containers tell that; after `down` only the keys of its volumes are alike.
# The daemon must see the link, and it has a /tmp of its own.
site=/run/moving-in/site
mkdir -p $site
ln -s site /run/moving-in/current
echo '{services: {cache: {image: "redis:7", volumes: ["kept:/data"]}}, volumes: {kept: }}' >$site/compose.yml
docker volume create --label com.docker.compose.project=prod --label com.docker.compose.volume=kept prod_kept
docker create --name prod-cache-1 --label com.docker.compose.project=prod --volume prod_kept:/data \
    --label com.docker.compose.project.working_dir=/run/moving-in/current redis:7
exits 3 'this directory under another project name. Found prod_kept on host1' jaco apply $site
docker rm prod-cache-1
says 'but found prod_kept on host1 in project prod' jaco apply $site --dry-run
says 'Would copy prod_kept on host1' jaco apply $site --dry-run --copy-compose-data -e COMPOSE_PROJECT_NAME=prod
docker volume rm prod_kept

docker start "$name-db-1"
soon says 'from compose' docker exec "$name-db-1" psql --host localhost --username postgres --command 'SELECT * FROM notes'
docker rm --force --volumes "$name-db-1" "$name-cache-1"
