# Jobs in a row, of which one succeeds only at its third try.
services:
  extract:
    <<: &busybox { image: "jaco.test/web:1", pull_policy: never }
    command: sh -c 'sleep $${SLOW:-0}; echo try >>/spool/tries; test $$(wc -l </spool/tries) -ge $${NEEDED:-3}'
    environment: [NEEDED, SLOW]
    volumes: [spool:/spool]
    deploy: { restart_policy: { condition: on-failure, max_attempts: 2, delay: 200ms } }
  load:
    <<: *busybox
    command: busybox cp /rules.txt /spool/rules
    restart: "no"
    volumes: [spool:/spool, ./rules.txt:/rules.txt:ro]
    depends_on: { extract: { condition: service_completed_successfully } }
  report:
    <<: *busybox
    environment: [ROUND]
    volumes: [spool:/spool]
    depends_on: { load: { condition: service_completed_successfully } }
volumes: { spool: }
