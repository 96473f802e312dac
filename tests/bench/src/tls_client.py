"""Makes TLS connections with one request each, from 200 loopback addresses. Usage: PORT COUNT full|resumed|idle

Prints a line when it is done, and keeps idle connections until its standard input ends.
"""
import socket
import ssl
import sys

port, count, mode = int(sys.argv[1]), int(sys.argv[2]), sys.argv[3]
context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
context.check_hostname = False
context.verify_mode = ssl.CERT_NONE
# The same key exchange with every server, whatever the system prefers. Not every Python can name X25519.
context.set_ecdh_curve("prime256v1")
session, kept = None, []
for number in range(count):
    plain = socket.create_connection(("127.0.0.1", port), 10, (f"127.0.1.{number % 200 + 1}", 0))
    plain.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    stream = context.wrap_socket(plain, server_hostname="localhost", session=session)
    stream.sendall(b"GET / HTTP/1.1\r\nHost: localhost\r\n\r\n")
    assert stream.recv(4096).startswith(b"HTTP/1.1 200")
    assert stream.version() == "TLSv1.3" and stream.session_reused == (session is not None)
    if mode == "resumed":
        session = session or stream.session
    if mode == "idle":
        kept.append(stream)
    else:
        stream.close()
print("done", flush=True)
sys.stdin.read()
