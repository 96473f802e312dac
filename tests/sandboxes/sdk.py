"""Uses E2B's Python SDK as its own guide does. E2B_DOMAIN and E2B_API_KEY point it at the cluster."""

import asyncio
import base64
import inspect
import os
import socket
import ssl
import time
import urllib.error
import urllib.request

import e2b
from e2b import AsyncSandbox, FileType, PtySize, Sandbox, SandboxQuery

# Answers the opening of a WebSocket, and then sends back what it gets.
ECHO = """
import socket
connection, _ = socket.create_server(("127.0.0.1", 8765)).accept()
while b"\\r\\n\\r\\n" not in connection.recv(4096): pass
connection.sendall(b"HTTP/1.1 101 Switching Protocols\\r\\nConnection: Upgrade\\r\\nUpgrade: websocket\\r\\n\\r\\n")
connection.sendall(connection.recv(4096))
"""


def refused(kind, words, call, *arguments, **options):
    try:
        call(*arguments, **options)
    except kind as error:
        assert words in str(error), error
        return error
    raise AssertionError(f"{call} was not refused with {words}")


def soon(call):
    deadline = time.monotonic() + 30
    while True:
        try:
            return call()
        except (AssertionError, urllib.error.HTTPError):
            if time.monotonic() > deadline:
                raise
            time.sleep(0.1)


def commands(box):
    done = box.commands.run("echo $GREETING $NAME; echo oh >&2", envs={"NAME": "you"})
    assert (done.stdout, done.stderr, done.exit_code) == ("hello you\n", "oh\n", 0), done
    assert refused(e2b.CommandExitException, "", box.commands.run, "exit 3").exit_code == 3
    refused(e2b.TimeoutException, "", box.commands.run, "sleep 30", timeout=0.3)
    refused(e2b.SandboxException, "no root", box.commands.run, "true", user="root")

    cat = box.commands.run("cat", background=True, stdin=True)
    cat.disconnect()
    assert cat.pid in [process.pid for process in box.commands.list()]
    again = box.commands.connect(cat.pid)
    again.send_stdin("back again")
    again.close_stdin()
    assert again.wait().stdout == "back again"

    terminal, shown = box.pty.create(PtySize(rows=24, cols=80)), []
    box.pty.resize(terminal.pid, PtySize(rows=30, cols=100))
    box.pty.send_stdin(terminal.pid, b"stty size; exit\n")
    terminal.wait(on_pty=shown.append)
    assert b"30 100" in b"".join(shown), shown


def files(box):
    box.files.make_dir("work")
    watch, content = box.files.watch_dir("work", recursive=True), os.urandom(3_000_000)
    assert box.files.write("work/a/data", content).path == "/home/user/work/a/data"
    assert box.files.read("work/a/data", format="bytes") == content
    assert "a/data" in [event.name for event in watch.get_new_events()]
    box.files.write("work/packed", "text " * 100_000, gzip=True)
    assert box.files.rename("work/packed", "/tmp/moved").size == 500_000
    assert [(entry.name, entry.type) for entry in box.files.list("work", depth=2)] == [("a", FileType.DIR), ("data", FileType.FILE)]
    assert urllib.request.urlopen(box.download_url("work/a/data", use_signature_expiration=60)).read() == content

    refused(e2b.NotFoundException, "No such file", box.files.read, "missing")
    refused(e2b.SandboxException, "only /home/user and /tmp are writable", box.files.write, "../../../../etc/new", "out")
    refused(e2b.InvalidArgumentException, "not a regular file", box.files.read, "/dev/zero")
    refused(e2b.NotEnoughSpaceException, "cannot write", box.files.write, "/tmp/huge", bytes(70_000_000), gzip=True)
    assert not box.files.exists("/tmp/huge")


def ports(box):
    url = f"https://{box.get_host(8000)}/page"
    refused(urllib.error.HTTPError, "502", urllib.request.urlopen, url)
    box.files.write_files([{"path": "page", "data": "served"}, {"path": "echo.py", "data": ECHO}])
    box.commands.run("python3 echo.py & python3 -m http.server --bind 127.0.0.1", background=True)
    assert soon(lambda: urllib.request.urlopen(url).read()) == b"served"

    def echo():
        host, key = box.get_host(8765), base64.b64encode(os.urandom(16)).decode()
        with ssl.create_default_context().wrap_socket(socket.create_connection((host, 443), 10), server_hostname=host) as line:
            line.sendall(f"GET / HTTP/1.1\r\nHost: {host}\r\nConnection: Upgrade\r\nUpgrade: websocket\r\nSec-WebSocket-Key: {key}\r\n\r\n".encode())
            assert line.recv(4096).startswith(b"HTTP/1.1 101")
            line.sendall(b"ping")
            return line.recv(4096)

    assert soon(echo) == b"ping"


async def streamed_watch(sandbox_id):
    box, events = await AsyncSandbox.connect(sandbox_id), asyncio.Queue()
    watch = await box.files.watch_dir("/tmp", on_event=events.put_nowait)
    await box.commands.run("touch /tmp/new")
    assert (await asyncio.wait_for(events.get(), 10)).name == "new"
    await watch.stop()


# Each goes to the node that has the fewest, so two of them are reached through the mesh.
boxes = [Sandbox.create(envs={"GREETING": "hello"}, metadata={"number": f"no. {number}"}) for number in range(3)]
refused(e2b.RateLimitException, "ann already has 3 sandboxes", Sandbox.create)
for step, box in zip([commands, files, ports], boxes):
    step(box)
first, second, third = boxes
asyncio.run(streamed_watch(first.sandbox_id))

pages = Sandbox.list(limit=2)
assert [info.sandbox_id for _ in range(2) for info in pages.next_items()] == [box.sandbox_id for box in reversed(boxes)]
assert [info.sandbox_id for info in Sandbox.list(SandboxQuery(metadata={"number": "no. 1"})).next_items()] == [second.sandbox_id]
refused(e2b.SandboxException, "does not support", first.pause)
refused(e2b.SandboxException, "does not support", first.create_snapshot)
refused(e2b.SandboxException, "network.denyOut", Sandbox.create, network={"deny_out": ["203.0.113.9"]})
refused(e2b.AuthenticationException, "", Sandbox.create, api_key="e2b_" + "0" * 64)

running = first.commands.run("sleep 60", background=True)
assert first.kill() and not first.kill() and not first.is_running()
refused(e2b.TimeoutException, "killed", running.wait)
second.set_timeout(1)
third.set_timeout(7200)
assert (third.get_info().end_at - third.get_info().started_at).total_seconds() > 7200


def has_expired():
    assert not second.is_running()


soon(has_expired)
third.kill()

if "idempotency_key" in inspect.signature(Sandbox.create).parameters:
    with Sandbox.create(idempotency_key="once") as box:
        assert Sandbox.create(idempotency_key="once").sandbox_id == box.sandbox_id
