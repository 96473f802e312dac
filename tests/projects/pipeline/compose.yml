# Jobs in a row, of which one succeeds only at its third try.
services:
  extract:
    <<: &busybox { image: "jaco.test/web:1", pull_policy: never }
    command: sh -c 'echo try >>/work/tries; test $$(wc -l </work/tries) -ge $${NEEDED:-3}'
    environment: [NEEDED]
    volumes: [work:/work]
    deploy: { restart_policy: { condition: on-failure, max_attempts: 2, delay: 200ms } }
  load:
    <<: *busybox
    command: busybox cp /rules.txt /work/rules
    restart: "no"
    volumes: [work:/work, ./rules.txt:/rules.txt:ro]
    depends_on: { extract: { condition: service_completed_successfully } }
  report:
    <<: *busybox
    environment: [ROUND]
    volumes: [work:/work]
    depends_on: { load: { condition: service_completed_successfully } }
volumes: { work: }
