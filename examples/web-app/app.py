"""Stores notes in Postgres."""

from contextlib import closing
from pathlib import Path

import psycopg2
from flask import Flask, request

app = Flask(__name__)


def query(statement: str, *values: str) -> list[tuple[str, ...]]:
    password = Path("/run/secrets/db_password").read_text().strip()
    # psycopg2 reads the host and the user from PGHOST and PGUSER.
    with closing(psycopg2.connect(password=password)) as connection, connection, connection.cursor() as cursor:
        cursor.execute(statement, values)
        return cursor.fetchall() if cursor.description else []


@app.cli.command()
def migrate() -> None:
    query("CREATE TABLE IF NOT EXISTS notes (id serial PRIMARY KEY, text text NOT NULL)")


@app.get("/health")
def health() -> str:
    return "ok\n"


@app.get("/notes")
def list_notes() -> list[str]:
    return [text for (text,) in query("SELECT text FROM notes ORDER BY id")]


@app.post("/notes")
def add_note() -> tuple[str, int]:
    query("INSERT INTO notes (text) VALUES (%s)", request.form["text"])
    return "", 201
