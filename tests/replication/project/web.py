"""Stores notes in Postgres and uploads in a directory. Like most applications, it sets no timeouts and never calls fsync."""

import os
import threading

import psycopg2.pool
from flask import Flask, request

CONNECTIONS = 4
app = Flask(__name__)
pool = psycopg2.pool.ThreadedConnectionPool(0, CONNECTIONS, os.environ["DATABASE_URL"])
pool.minconn = CONNECTIONS
slots = threading.Semaphore(CONNECTIONS)


@app.post("/notes")
def add_note():
    with slots:
        connection = pool.getconn()
        try:
            with connection, connection.cursor() as cursor:
                cursor.execute("INSERT INTO notes (body) VALUES (%s)", [request.form["body"]])
        finally:
            pool.putconn(connection)
    return "stored"


@app.post("/upload")
def upload():
    file = request.files["file"]
    file.save(os.path.join("/app/uploads", os.path.basename(file.filename)))
    return "stored"


app.run("0.0.0.0", 8000)
