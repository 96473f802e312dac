"""Confirms orders. It sends nothing while it waits, so it learns of a lost Redis only from a reset."""

import time

from redis import Redis, RedisError

cache = Redis("cache")
while True:
    try:
        _, number = cache.blpop("jobs")
        key = b"confirmed:" + number
        cache.pipeline().rpush(key, 1).expire(key, 60).execute()
    except RedisError as error:
        print(error, flush=True)
        time.sleep(0.5)
