"""Takes tasks from a Redis list. Each task is a number n, and its result is the sum of the squares below n."""

import signal
import threading

from redis import Redis

# Finish the current task when a rollout or the autoscaler stops this replica.
stopping = threading.Event()
signal.signal(signal.SIGTERM, lambda *_: stopping.set())

queue = Redis(host="redis")
while not stopping.is_set():
    if task := queue.blpop(["tasks"], timeout=1):
        limit = int(task[1])
        print(f"task {limit}: {sum(n * n for n in range(limit))}")
