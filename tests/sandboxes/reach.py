"""Prints those of its arguments that answer: ADDRESS:PORT, or name:NAME for a lookup alone. Runs in a sandbox."""

import socket
import sys
from concurrent.futures import ThreadPoolExecutor


def gateway():
    with open("/etc/resolv.conf") as file:
        return file.read().split()[1]


def answers(target):
    host, port = target.split(":")
    try:
        if host == "name":
            return bool(socket.gethostbyname(port))
        socket.create_connection((gateway() if host == "gateway" else host, int(port)), timeout=2).close()
    except ConnectionRefusedError:
        # A closed port has answered too.
        return True
    except OSError:
        return False
    return True


targets = sys.argv[1:]
with ThreadPoolExecutor(len(targets)) as pool:
    print(*[target for target, has_answered in zip(targets, pool.map(answers, targets)) if has_answered])
