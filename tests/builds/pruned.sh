# After a prune this host has nothing of JACO's builds, and all of its own.
# shellcheck shell=bash
lacks built docker images
says 'Build Cache 0B' docker system df --format '{{.Type}} {{.Size}}'
printf 'FROM jaco.test/web:1\nRUN echo own >/own\n' >own.Dockerfile
build() { DOCKER_BUILDKIT=1 docker build --progress=plain --tag own - <own.Dockerfile; }
build
jaco image prune
says CACHED build
says own docker images
docker rmi own
