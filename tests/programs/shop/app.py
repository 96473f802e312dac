"""Takes orders: Redis numbers them, and Postgres keeps them."""

import os
from contextlib import closing

import psycopg2
from flask import Flask
from redis import Redis

app = Flask(__name__)


def query(statement, *values):
    # The inner `with` commits, and `closing` ends the connection.
    with closing(psycopg2.connect(os.environ["DATABASE_URL"])) as connection, connection, connection.cursor() as cursor:
        cursor.execute(statement, values)
        return cursor.fetchall()


@app.post("/orders/<item>")
def order(item):
    number = Redis("cache").incr("orders")
    query("INSERT INTO orders VALUES (%s, %s) RETURNING number", number, item)
    return f"order {number}\n"


@app.get("/orders")
def orders():
    rows = query("SELECT number, item FROM orders ORDER BY number")
    return "orders:" + "".join(f" {number}={item}" for number, item in rows) + ".\n"


app.run(host="0.0.0.0", port=8000)
