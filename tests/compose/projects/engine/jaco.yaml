deployment: engine
allow_privileged: true
