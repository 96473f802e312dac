deployment: lifecycle
allow_privileged: true
