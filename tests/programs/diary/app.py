"""Prints what the check of stored logs looks for."""

import json
import signal
import sys
import time
import traceback


def fail(release):
    print(json.dumps({"level": "info", "release": {"name": release}, "key": "hunter2"}))
    try:
        raise KeyError(f"release {release}")
    except KeyError:
        traceback.print_exc()
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(f"last words of {release}"))


def count():
    signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGUSR1])
    for number in range(60_000):
        if number % 30_000 == 0:
            signal.sigwait([signal.SIGUSR1])
        print(number, "x" * 100)
        if number > 30_000 and number % 50 == 0:
            time.sleep(0.01)


def odd():
    sys.stdout.buffer.write(b"z" * 10_000_000 + b"\n\xff\x00\x1b]0;title\x07 odd bytes\n")


{"fail": fail, "count": count, "odd": odd}[sys.argv[1]](*sys.argv[2:])
time.sleep(3600)
