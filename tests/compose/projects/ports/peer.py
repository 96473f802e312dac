"""A server that tells each client its address, and its clients.

peer.py serve PORT…
peer.py ask ADDRESS PORT [udp|slow]    prints the answer, or `closed`
peer.py hammer ADDRESS PORT            asks until the file `stop` exists, and prints each failure
"""

import os
import signal
import socket
import socketserver
import sys
import threading
import time

SLOW_SECONDS = 7


class Tcp(socketserver.StreamRequestHandler):
    def handle(self):
        if self.rfile.readline() == b"slow\n":
            time.sleep(SLOW_SECONDS)
        self.wfile.write(self.client_address[0].removeprefix("::ffff:").encode())


class Udp(socketserver.DatagramRequestHandler):
    def handle(self):
        self.wfile.write(self.client_address[0].removeprefix("::ffff:").encode())


def serve(*ports):
    signal.signal(signal.SIGTERM, lambda *_: os._exit(0))
    for port in ports:
        for server, handler in (socketserver.ThreadingTCPServer, Tcp), (socketserver.UDPServer, Udp):
            server.address_family = socket.AF_INET6
            threading.Thread(target=server(("", int(port)), handler).serve_forever).start()
    signal.pause()


def answer(address, port, kind="tcp"):
    family = socket.AF_INET6 if ":" in address else socket.AF_INET
    with socket.socket(family, socket.SOCK_DGRAM if kind == "udp" else socket.SOCK_STREAM) as client:
        client.settimeout(SLOW_SECONDS + 5 if kind == "slow" else 2)
        try:
            client.connect((address, int(port)))
            client.send(kind.encode() + b"\n")
            return client.recv(100).decode() or "closed"
        except OSError:
            return "closed"


def ask(*arguments):
    print(answer(*arguments))


def hammer(address, port):
    for _ in range(2000):
        if os.path.exists("stop"):
            return
        if answer(address, port) == "closed":
            print("failed at", time.time())
        time.sleep(0.03)


{"serve": serve, "ask": ask, "hammer": hammer}[sys.argv[1]](*sys.argv[2:])
