# A database whose live data lies beside the compose file.
services:
  db:
    image: jaco.test/web:1
    pull_policy: never
    environment: [ROUND]
    volumes: [./data:/data, ./init.sql:/init.sql:ro, wal:/wal]
    post_start:
      - command: sh -c '(while sleep 0.02; do echo $$(($$(cat /data/rows | wc -l) + 1)) | tee -a /wal/rows >>/data/rows; done) >/dev/null 2>&1 &'
volumes: { wal: }
