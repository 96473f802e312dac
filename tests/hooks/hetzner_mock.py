"""Mocks the parts of the Hetzner Cloud API that the floating IP hook uses, on loopback."""

import json
import threading
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import parse_qsl, urlsplit

TOKEN = "s3cretWrite" * 6
READ_ONLY_TOKEN = "s3cretRead" * 6
SERVERS = {"node-1": 11, "node-2": 12}
# Faults: the request takes effect, and the client receives no response.
LATE, DROPPED = "late", "dropped"


def error(status, code, message="refused"):
    return status, {"error": {"code": code, "message": message}}


class Hetzner(ThreadingHTTPServer):
    def __init__(self):
        super().__init__(("127.0.0.1", 0), Handler)
        self.url = f"http://127.0.0.1:{self.server_port}/v1"
        self.ips = {}
        self.add_ip(1, "203.0.113.7")
        self.add_ip(2, "2001:db8:0:1::/64")
        self.requests = []
        # Maps "METHOD path" to the faults or responses for its next requests.
        self.faults = {}
        self.action = None
        self.polls_left = 1
        self.action_error = None
        self.lock = threading.Lock()
        self.closing = threading.Event()
        threading.Thread(target=self.serve_forever, args=(0.005,), daemon=True).start()

    def close(self):
        self.closing.set()
        self.shutdown()
        self.server_close()

    def add_ip(self, number, address):
        self.ips[number] = {"id": number, "ip": address, "server": SERVERS["node-1"], "blocked": False}

    def respond(self, method, path, query, body):
        parts = path.split("/")[1:]
        if (method, path) == ("GET", "/servers"):
            return 200, {"servers": [{"id": n, "name": s} for s, n in SERVERS.items() if query.get("name", s) == s]}
        if (method, path) == ("GET", "/floating_ips"):
            page, size = int(query.get("page", 1)), min(int(query.get("per_page", 25)), 50)
            ips = list(self.ips.values())
            pagination = {"page": page, "next_page": page + 1 if page * size < len(ips) else None}
            return 200, {"floating_ips": ips[(page - 1) * size : page * size], "meta": {"pagination": pagination}}
        if (method, path) == ("GET", "/actions/99") and self.action:
            self.polls_left -= 1
            if self.polls_left <= 0:
                self.action.update(status="error" if self.action_error else "success", error=self.action_error)
            return 200, {"action": self.action}
        ip = self.ips.get(int(parts[1])) if parts[0] == "floating_ips" else None
        if ip and (method, parts[2:]) == ("GET", []):
            return 200, {"floating_ip": ip}
        if ip and (method, parts[2:]) == ("GET", ["actions"]):
            return 200, {"actions": [a for a in [self.action] if a and query.get("status", a["status"]) == a["status"]]}
        if ip and (method, parts[2:]) == ("POST", ["actions", "assign"]):
            if ip["server"] == body["server"]:
                return error(422, "floating_ip_assigned")
            # The documentation does not say when this field changes. Before the action ends is the harder case.
            ip["server"] = body["server"]
            self.action = {"id": 99, "command": "assign_floating_ip", "status": "running", "error": None}
            return 201, {"action": self.action}
        return error(404, "not_found")


class Handler(BaseHTTPRequestHandler):
    def handle_request(self):
        api, url = self.server, urlsplit(self.path)
        path = url.path.removeprefix("/v1")
        body = json.loads(self.rfile.read(int(self.headers.get("Content-Length", 0))) or "null")
        token = self.headers.get("Authorization", "").removeprefix("Bearer ")
        with api.lock:
            api.requests.append(f"{self.command} {path}")
            faults = api.faults.get(api.requests[-1])
            fault = faults.pop(0) if faults else None
            if isinstance(fault, tuple):
                status, response = fault
            elif token not in (TOKEN, READ_ONLY_TOKEN):
                status, response = error(401, "unauthorized")
            elif token == READ_ONLY_TOKEN and self.command != "GET":
                status, response = error(403, "token_readonly")
            else:
                status, response = api.respond(self.command, path, dict(parse_qsl(url.query)), body)
        if fault == LATE:
            api.closing.wait(2)
        elif fault != DROPPED:
            self.reply(status, response if isinstance(response, bytes) else json.dumps(response).encode())

    do_GET = do_POST = handle_request

    def reply(self, status, content):
        self.send_response(status)
        self.send_header("Content-Length", str(len(content)))
        self.send_header("RateLimit-Limit", "3600")
        self.send_header("RateLimit-Remaining", "0" if status == 429 else "3599")
        self.send_header("RateLimit-Reset", str(int(time.time()) + (3600 if status == 429 else 1)))
        if status == 302:
            self.send_header("Location", f"{self.server.url}/elsewhere")
        self.end_headers()
        self.wfile.write(content)

    def log_message(self, *_arguments):
        pass
