"""Prints the milliseconds of each round as JSON, and leaves sandboxes running. Usage: sandboxes.py ROUNDS LIVE"""

import json
import subprocess
import sys
import time
from collections import defaultdict
from concurrent.futures import ThreadPoolExecutor

from e2b import Sandbox

IMAGE = "python:3.11"
# What the SDK makes of a command.
COMMAND = ["/bin/bash", "-l", "-c", "echo hello"]
# The engines remove and refill after each step. The next begins when they are done.
SETTLE_SECONDS = 1.5

times: dict[str, list[float]] = defaultdict(list)


def docker(name: str, *arguments: str) -> None:
    began = time.perf_counter()
    with subprocess.Popen(["docker", *arguments, *COMMAND], stdout=subprocess.PIPE) as process:
        assert process.stdout and process.stdout.readline() == b"hello\n"
        times[name].append((time.perf_counter() - began) * 1000)


def run(name: str, began: float, box: Sandbox) -> None:
    done = box.commands.run("echo hello", on_stdout=lambda _: times[name].append((time.perf_counter() - began) * 1000))
    assert done.stdout == "hello\n"


def make_live(_number: int) -> None:
    assert Sandbox.create("cold").commands.run("echo hello").stdout == "hello\n"


rounds, live = map(int, sys.argv[1:])
floor = subprocess.check_output(["docker", "run", "--detach", IMAGE, "sleep", "infinity"], text=True).strip()
subprocess.check_output(["docker", "network", "create", "own"])
# So that the rounds do not all go to the node that is asked.
held = Sandbox.create("cold")
for number in range(rounds):
    time.sleep(SETTLE_SECONDS)
    docker("docker run", "run", "--rm", IMAGE)
    time.sleep(SETTLE_SECONDS)
    docker("docker run --network", "run", "--rm", "--network", "own", IMAGE)
    for template in ["warm", "cold"]:
        time.sleep(SETTLE_SECONDS)
        run(template, time.perf_counter(), box := Sandbox.create(template))
        box.kill()
    time.sleep(SETTLE_SECONDS)
    docker("docker exec", "exec", floor)
    run("command", time.perf_counter(), held)
    if number % 2:
        held, earlier = Sandbox.create("cold"), held
        earlier.kill()
        held.commands.run("true")
held.kill()
with ThreadPoolExecutor(6) as pool:
    list(pool.map(make_live, range(live)))
print(json.dumps(times))
