"""Takes orders as an application that was written for one server does: with a connection pool, and without socket timeouts."""

import os

from flask import Flask
from psycopg2.pool import ThreadedConnectionPool
from redis import Redis

app = Flask(__name__)
pool = ThreadedConnectionPool(4, 16, os.environ["DATABASE_URL"])
cache = Redis("cache")


@app.get("/ping")
def ping() -> str:
    return "pong\n"


@app.post("/orders/<int:number>")
def order(number: int) -> tuple[str, int]:
    connection = pool.getconn()
    try:
        with connection, connection.cursor() as cursor:
            cursor.execute("INSERT INTO orders VALUES (%s) ON CONFLICT DO NOTHING", [number])
    finally:
        pool.putconn(connection)
    cache.rpush("jobs", number)
    # Redis counts these seconds, so they do not end the wait for a Redis that is gone.
    is_confirmed = cache.blpop(f"confirmed:{number}", timeout=4) is not None
    return ("confirmed\n", 200) if is_confirmed else ("no worker\n", 503)


app.run(host="0.0.0.0", port=8000)
