import os
import socket
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer


class Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        time.sleep(0.05)
        self.send_response(200)
        self.end_headers()
        self.wfile.write(f"release {os.environ['RELEASE']} from {socket.gethostname()}\n".encode())

    do_POST = do_GET


ThreadingHTTPServer(("app", 8000), Handler).serve_forever()
