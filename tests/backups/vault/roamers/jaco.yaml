# These go on without the data of one lost node, but not without that of a lost cluster.
deployment: roamers
services:
  - {name: cache, reschedule: always}
