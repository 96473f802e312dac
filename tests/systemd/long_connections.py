"""A WebSocket echo server, and a client that keeps one connection to it. Both handle only short, unfragmented messages."""
import base64
import hashlib
import os
import socket
import socketserver
import sys
import time

GUID = b"258EAFA5-E914-47DA-95CA-C5AB0DC85B11"  # RFC 6455, 1.3


def read_head(stream):
    return list(iter(lambda: stream.readline().strip(), b""))


class Echo(socketserver.StreamRequestHandler):
    def handle(self):
        key = next(line.split()[1] for line in read_head(self.rfile) if line.lower().startswith(b"sec-websocket-key"))
        accept = base64.b64encode(hashlib.sha1(key + GUID).digest())
        self.wfile.write(b"HTTP/1.1 101 Switching Protocols\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n"
                         b"Sec-WebSocket-Accept: " + accept + b"\r\n\r\n")
        while head := self.rfile.read(6):
            payload = bytes(byte ^ head[2 + at % 4] for at, byte in enumerate(self.rfile.read(head[1] & 127)))
            self.wfile.write(bytes([head[0], len(payload)]) + payload)


def serve():
    socketserver.ThreadingTCPServer(("", 8080), Echo).serve_forever()


def chat(flag, address):
    """Sends five messages a second while the file `flag` exists, for 10 minutes at most. Each echo creates `flag`-echoed."""
    connection = socket.create_connection((address, 80), timeout=60)
    connection.sendall(b"GET / HTTP/1.1\r\nHost: chat.test\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n"
                       b"Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: " + base64.b64encode(os.urandom(16)) + b"\r\n\r\n")
    stream = connection.makefile("rb")
    head = read_head(stream)
    assert b" 101 " in head[0], head
    delays, end = [], time.monotonic() + 600
    while os.path.exists(flag) and time.monotonic() < end:
        begun, text = time.monotonic(), str(len(delays)).encode()
        connection.sendall(bytes([0x81, 0x80 | len(text), 0, 0, 0, 0]) + text)
        assert stream.read(2 + len(text))[2:] == text, "the WebSocket was closed"
        delays.append(time.monotonic() - begun)
        open(flag + "-echoed", "w").close()
        time.sleep(0.2)
    print(f"  one WebSocket echoed {len(delays)} messages; the slowest took {max(delays):.1f} s", file=sys.stderr)


{"serve": serve, "chat": chat}[sys.argv[1]](*sys.argv[2:])
