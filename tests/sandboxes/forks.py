"""Forks until that fails, and prints why. Runs in a sandbox."""

import os
import time

try:
    for _ in range(1000):
        if os.fork() == 0:
            time.sleep(0.5)
            os._exit(0)
except OSError as error:
    print(error)
time.sleep(0.7)
