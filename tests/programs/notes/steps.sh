# shellcheck shell=bash
# A web server and Postgres, and previews of them from a token that may do nothing else. The app serves the files of its build.

ask() { curl --silent --show-error --fail --max-time 10 --noproxy '*' --header "Host: $1" "host2$2"; }
sql() { jaco exec "$1/db" psql --username postgres --tuples-only --no-align --command "$2"; }
# At a follower or the leader, as a job of CI would.
ci() { JACO_TOKEN=$(cat ../notes.token) jaco --server "host${through:-2}:7000" "$@"; }
preview() { ci apply --preview pr-42 --wait --timeout 120s; }

apply_the_original() {
    echo PASSWORD=live >.env
    echo main >index.html
    apply
    sql notes "INSERT INTO notes VALUES ('precious')"
    jaco token issue --name notes-previews --previews-of notes -q >../notes.token
}

a_pull_request_gets_a_copy() {
    echo PASSWORD=throwaway >.env.preview
    echo changed >index.html
    says 'published ports of service * are omitted*Preview notes--pr-42 will be deleted*http://pr-42.previews.test' preview
    soon says changed ask pr-42.previews.test /
    says main ask notes.test /
    refuses 404 ask pr-42.previews.test /.env
    says 'throwaway*http://pr-42.previews.test' ci exec notes--pr-42/client printenv DATABASE_URL JACO_PREVIEW_URL
    says 'rows 0' sql notes--pr-42 "SELECT 'rows ' || count(*) FROM notes"
    sql notes--pr-42 "INSERT INTO notes VALUES ('tried')"
    jaco exec notes--pr-42/db touch /scratch/file
    says 'Previews:*notes--pr-42 will be deleted at' ci status
    exits 5 'is scoped to' ci delete notes
}

sleeps() { soon says 'pr-42 is asleep' ci status && soon prints_nothing replicas_of_preview; }
replicas_of_preview() { ci get replicas --deployment notes--pr-42 -q; }
# It may have gone to sleep again.
has_its_note() { ask pr-42.previews.test / && says tried sql notes--pr-42 'SELECT note FROM notes'; }

it_sleeps_and_wakes_with_its_data() {
    echo '  sleep_after: 3s' >>jaco.yaml
    # The original keeps its image.
    echo main >index.html
    apply
    echo changed >index.html
    preview
    sleeps
    # Nodes report requests up to 4 s late, so a request from the previous step can wake the preview once more.
    soon refuses 'is asleep; run ?jaco start' ci exec notes--pr-42/db true
    ci job run notes--pr-42/migrate
    sleeps
    says changed curl --silent --show-error --max-time 60 --noproxy '*' --header 'Host: pr-42.previews.test' host2
    soon has_its_note
    sed -i /sleep_after/d jaco.yaml
    echo main >index.html
    apply
}

delete_and_begin_again() {
    says 'volumes are also deleted' ci delete notes--pr-42 --wait
    soon lacks pr-42 jaco volume list
    through=3 soon preview
    says 'rows 0' sql notes--pr-42 "SELECT 'rows ' || count(*) FROM notes"
}

a_preview_reads_an_opened_volume_and_leaves_it() (
    mkdir ../reader && cd ../reader || exit
    docker run --rm --volume models:/m python:3.11 sh -c 'echo weights >/m/file'
    echo '{deployment: reader, previews: {volumes: [models]}}' >jaco.yaml
    echo '{volumes: {models: {external: true}}, services: {app: {image: "python:3.11", command: [sleep, infinity], init: true,
        volumes: ["models:/m"], deploy: {placement: {constraints: [node.hostname == host1]}}}}}' >compose.yml
    apply
    JACO_TOKEN=$(jaco token issue --name reader-previews --previews-of reader -q) jaco --server host2:7000 apply --preview pr-1 --wait
    says weights jaco exec reader--pr-1/app cat /m/file
    refuses 'Read-only' jaco exec reader--pr-1/app touch /m/new
    jaco delete reader--pr-1 --wait
    # The label is free again once every node has deleted its part.
    soon jaco apply --preview pr-1 --dry-run
    jaco delete reader --wait
    says weights docker run --rm --volume models:/m python:3.11 cat /m/file
)

let_it_expire() { ci apply --preview pr-42 --ttl 2s; }

nothing_is_left_here() {
    soon lacks pr-42 jaco ls
    soon lacks pr-42 jaco volume list
    soon lacks pr-42 docker ps --all
    soon lacks pr-42 docker volume ls
    soon lacks pr-42 docker network ls
}

the_original_is_untouched() {
    says notes--pr-42 jaco audit --type preview_expired
    says precious sql notes 'SELECT note FROM notes'
    soon says main ask notes.test /
    jaco token revoke notes-previews
}
