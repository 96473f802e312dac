"""Inserts rows into Postgres while a file exists, and prints the ID of each row that was acknowledged. Usage: FILE ADDRESS"""

import itertools
import os
import socket
import struct
import sys
import time


def framed(body):
    return struct.pack("!i", len(body) + 4) + body


def exchange(stream, message):
    """Sends a message, and returns the types of the responses up to ReadyForQuery."""
    stream.write(message)
    stream.flush()
    types = b""
    while not types.endswith(b"Z"):
        kind, length = struct.unpack("!ci", stream.read(5))
        stream.read(length - 4)
        types += kind
    return types


flag, address = sys.argv[1:]
for row in itertools.takewhile(lambda _: os.path.exists(flag), range(3000)):
    time.sleep(0.2)
    try:
        with socket.create_connection((address, 5432), timeout=5) as connection, connection.makefile("rwb") as stream:
            exchange(stream, framed(b"\0\3\0\0user\0postgres\0\0"))
            if exchange(stream, b"Q" + framed(b"insert into rows values (%d)\0" % row)) == b"CZ":
                print(row)
    except (OSError, struct.error):
        # The database is down while its node reboots.
        pass
