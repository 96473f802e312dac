deployment: worker
services:
  - name: worker
    # Add replicas while each one uses more than half a core on average.
    autoscale: {min: 1, max: 4, cpu: 50}
