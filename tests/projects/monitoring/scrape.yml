interval: 15s
