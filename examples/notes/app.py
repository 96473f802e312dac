"""Stores notes in Postgres."""

import os
from contextlib import closing

import psycopg2
from flask import Flask, render_template_string, request

PAGE = """<!doctype html><link rel="stylesheet" href="/static/site.css">
<h1>My notes</h1>
{% for note in notes %}<p>{{ note }}</p>{% endfor %}
<form method="post"><input name="text" aria-label="New note"></form>
"""

app = Flask(__name__)


def query(statement: str, *values: str) -> list[tuple[str, ...]]:
    with closing(psycopg2.connect(os.environ["DATABASE_URL"])) as connection, connection, connection.cursor() as cursor:
        cursor.execute(statement, values)
        return cursor.fetchall() if cursor.description else []


@app.cli.command()
def migrate() -> None:
    query("CREATE TABLE IF NOT EXISTS notes (id serial PRIMARY KEY, text text NOT NULL)")


@app.route("/", methods=["GET", "POST"])
def notes() -> str:
    if request.method == "POST":
        query("INSERT INTO notes (text) VALUES (%s)", request.form["text"])
    return render_template_string(PAGE, notes=[text for (text,) in query("SELECT text FROM notes ORDER BY id")])
