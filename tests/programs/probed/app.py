import os
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

READY_AT = time.monotonic() + 3


class Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        is_broken = os.environ["RELEASE"] == "broken" and self.path != "/health"
        self.send_response(503 if time.monotonic() < READY_AT else 500 if is_broken else 200)
        self.end_headers()
        self.wfile.write(f"release {os.environ['RELEASE']}\n".encode())


ThreadingHTTPServer(("", 8000), Handler).serve_forever()
