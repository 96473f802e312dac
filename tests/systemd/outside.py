"""The programs outside the hosts: a server of releases, a client that counts failures, and a collector of traces."""
import http.client, http.server, os, socket, ssl, sys, threading, time


def serve(folder, certificate, key):
    os.chdir(folder)
    # apt takes a TLS connection that ends without close_notify for a failed download.
    http.server.SimpleHTTPRequestHandler.protocol_version = "HTTP/1.1"
    server = http.server.ThreadingHTTPServer(("10.96.0.254", 443), http.server.SimpleHTTPRequestHandler)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(certificate, key)
    server.socket = context.wrap_socket(server.socket, server_side=True)
    server.serve_forever()


def load(flag, *addresses):
    """Sends 20 requests a second to each address, each on a new connection, while the file `flag` exists; for 10 minutes at most."""
    sent, failures, end = [], [], time.monotonic() + 600
    # A daemon that is killed takes the request that it has accepted with it. Each client has one request under way at most.
    killed = os.environ.get("KILLED", "").split()

    def keep_sending(address):
        while os.path.exists(flag) and time.monotonic() < end:
            begun = time.monotonic()
            try:
                connection = http.client.HTTPConnection(address, timeout=90)
                connection.request("GET", "/", headers={"Host": "shop.test"})
                answer = connection.getresponse()
                if (answer.status, answer.read()) != (200, b"hello\n"):
                    failures.append(f"{time.strftime('%T')} {address}: {answer.status}")
                connection.close()
            except (OSError, http.client.HTTPException) as error:
                if address in killed and isinstance(error, (ConnectionResetError, http.client.IncompleteRead)):
                    killed.remove(address)
                else:
                    failures.append(f"{time.strftime('%T')} {address}: {error!r}")
            sent.append(time.monotonic() - begun)
            time.sleep(0.05)

    clients = [threading.Thread(target=keep_sending, args=[address]) for address in addresses]
    for client in clients:
        client.start()
    for client in clients:
        client.join()
    print(f"  {len(failures)} of {len(sent)} requests failed; the slowest took {max(sent):.1f} s", *failures[:10], sep="\n  ", file=sys.stderr)
    sys.exit(bool(failures))


def collect():
    """Prints the bytes that an OTLP exporter sends. The names of spans are plain text in them."""
    listener = socket.create_server(("", 4317))
    while True:
        connection, _ = listener.accept()
        while piece := connection.recv(65536):
            os.write(1, piece)


{"serve": serve, "load": load, "collect": collect}[sys.argv[1]](*sys.argv[2:])
