# shellcheck shell=bash
# Logs outlast deploys, a killed daemon and a dead node. Host 1 has the oldest engine, and the others the newest.
set -x

deploy_five_times() {
    for release in 1 2 3 4 5; do apply -e "RELEASE=$release" --quiet; done
    says one-off-words jaco run diary/app python3 -c 'print("one-off-" + "words")'
    says 'no stored log lines match' jaco logs diary/app --grep one-off-words
    says 'logging driver is*none' jaco logs diary/private
    for service in odd terminal; do
        test "$(jaco logs diary/$service --since 1h | tr -cd z | wc -c)" = 10000000
        says 'odd bytes' jaco logs diary/$service --tail 1
    done
}

# It needs no daemon. The engine rotates several times meanwhile.
count_quickly() {
    local container
    container=$(docker ps --quiet --filter 'name=diary-(old|new)est')
    docker exec "$container" python3 -c 'import os; os.kill(1, 10)'
    soon says '29999 x' docker logs --tail 1 "$container"
}

count_on() {
    for service in oldest newest; do inside $service 'python3 -c "import os; os.kill(1, 10)"'; done
    soon says ' 31000 x' jaco logs diary/oldest --grep '31000 x'
    soon says ' 31000 x' jaco logs diary/newest --grep '31000 x'
}

each_number_is_there_once() {
    for service in oldest newest; do
        soon says '59999 x' jaco logs diary/$service --tail 1
        jaco logs diary/$service --since 1h 2>warnings | cut -d ' ' -f 2 | cmp - <(seq 0 59999) || { echo "in $service"; false; }
        test ! -s warnings
    done
}

the_first_traceback_is_found() {
    says "host3: the node is *copies on other nodes*KeyError: 'release 1'" jaco logs diary/app --revision 1 --grep KeyError
    lacks 'release 2' jaco logs diary/app --revision 1
    says 'last words of 4' jaco logs diary/app --grep 'LAST \w+ of [4-9]' --regex --ignore-case
    test "$(jaco logs diary/app --field release.name=3 -o json 2>/dev/null | jq .revision)" = 3
    exits 6 'the purge failed on host3' jaco logs purge diary/app <<<hunter2
}

the_secret_is_purged() {
    # The fifth release has printed it again after the boot.
    soon says 'hunter2*hunter2' jaco logs diary/app --revision 5
    says 'from 6 log lines' jaco logs purge diary/app <<<hunter2
    lacks hunter2 jaco logs diary/app --since 1h
    jaco delete diary --wait
    exits 4 'deployment_not_found*--source containers' jaco logs diary/app --since 1h
    says 'last words of 5' jaco logs diary/app --revision 5
    jaco logs purge diary --all
    says 'no stored log lines match' jaco logs diary --grep x
}
