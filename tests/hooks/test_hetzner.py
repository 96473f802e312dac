"""Tests packaging/hooks/hetzner against a mock. The hook's clock is simulated, so its retries take no time."""

import copy
import io
import os
import shutil
import socket
import subprocess
import sys
import tempfile
import time
import types
import unittest
from contextlib import redirect_stderr, redirect_stdout
from pathlib import Path
from unittest import mock

from hetzner_mock import DROPPED, LATE, READ_ONLY_TOKEN, SERVERS, TOKEN, Hetzner, error

SOURCE = Path(__file__).resolve().parents[2] / "packaging/hooks/hetzner"
CODE = compile(SOURCE.read_text(), SOURCE, "exec")
ADDRESS = "203.0.113.7"
LIST, ASSIGN, POLL = "GET /floating_ips", "POST /floating_ips/1/actions/assign", "GET /actions/99"
JACO_TIMEOUT = 45


class HetznerHook(unittest.TestCase):
    def setUp(self):
        self.api = Hetzner()
        self.addCleanup(self.api.close)
        directory = tempfile.TemporaryDirectory()
        self.addCleanup(directory.cleanup)
        self.path = Path(directory.name, "hetzner")
        self.token_file = Path(directory.name, "hetzner.token")
        self.token_file.write_text(f"{TOKEN}\n")
        self.url = self.api.url
        self.request_timeout = 10
        self.now = 0

    def sleep(self, seconds):
        self.now += seconds
        self.assertLess(self.now, JACO_TIMEOUT)

    def run_hook(self, command="assign", address=ADDRESS, node="node-2"):
        """Returns the exit code and the output, and asserts that the output reveals no token."""
        hook = {"__name__": "hetzner", "__file__": str(self.path)}
        with mock.patch.dict(os.environ, HETZNER_API_URL=self.url):
            exec(CODE, hook)  # noqa: S102 - A file without an extension cannot be imported.
        self.assertEqual(hook["API"].hostname, "127.0.0.1")
        self.now = 0
        hook["time"] = types.SimpleNamespace(monotonic=lambda: self.now, sleep=self.sleep)
        hook["REQUEST_TIMEOUT"] = self.request_timeout
        with redirect_stdout(io.StringIO()) as stdout, redirect_stderr(io.StringIO()) as stderr:
            code = hook["main"]([command, address, node])
        self.assertNotIn("s3cret", stdout.getvalue() + stderr.getvalue())
        return code, stdout.getvalue()

    def assert_fails(self, reason, **arguments):
        code, output = self.run_hook(**arguments)
        self.assertNotEqual(code, 0)
        self.assertIn(reason, output.splitlines()[-1])

    def assert_assigns(self, number=1, **arguments):
        self.assertEqual(self.run_hook(**arguments), (0, ""))
        self.assertEqual(self.api.ips[number]["server"], SERVERS["node-2"])
        self.assertEqual(self.api.action["status"], "success")

    def writes(self):
        return [request for request in self.api.requests if not request.startswith("GET")]

    def test_installed_hook_reads_the_token_next_to_it(self):
        shutil.copy(SOURCE, self.path)
        environment = {"PATH": str(Path(sys.executable).parent), "HETZNER_API_URL": self.url}
        for node, expected in [("node-2", (0, "")), ("x", (1, "the Hetzner project contains no server named x\n"))]:
            command = [self.path, "check", ADDRESS, node]
            result = subprocess.run(command, env=environment, cwd="/", capture_output=True, text=True, check=False)
            self.assertEqual((result.returncode, result.stdout + result.stderr), expected)

    def test_check_changes_nothing(self):
        before = copy.deepcopy(self.api.ips)
        self.assertEqual(self.run_hook("check"), (0, ""))
        self.assertEqual((self.api.ips, self.api.action), (before, None))

    def test_check_rejects_wrong_and_read_only_tokens(self):
        for token, reason in [("s3cretWrong", "unauthorized"), (READ_ONLY_TOKEN, "token_readonly")]:
            self.token_file.write_text(token)
            self.assert_fails(reason, command="check")
            self.assertEqual(self.now, 0)

    def test_invalid_arguments_fail_without_a_write(self):
        self.assert_fails("usage", command="unassign")
        for command in ["check", "assign"]:
            self.assert_fails("no floating IP 203.0.113.70", command=command, address="203.0.113.70")
            self.assert_fails("no floating IP 2001:db8:0:2::1", command=command, address="2001:db8:0:2::1")
            self.assert_fails("no server named node-3", command=command, node="node-3")
        self.assertEqual(self.writes(), [])

    def test_blocked_address_fails(self):
        self.api.ips[1]["blocked"] = True
        self.assert_fails("blocked", node="node-1")

    def test_assign_waits_for_the_action_and_never_unassigns(self):
        self.api.polls_left = 3
        self.assert_assigns()
        self.assertEqual(self.writes(), [ASSIGN])

    def test_assigned_address_costs_three_reads(self):
        self.assertEqual(self.run_hook(node="node-1"), (0, ""))
        self.assertEqual((len(self.api.requests), self.writes()), (3, []))

    def test_ipv6_address_matches_its_network(self):
        self.assert_assigns(2, address="2001:db8:0:1::5")

    def test_address_on_a_later_page(self):
        for number in range(3, 121):
            self.api.add_ip(number, f"198.51.100.{number}")
        self.assert_assigns(120, address="198.51.100.120")
        self.assertEqual(self.api.requests.count(LIST), 3)

    def test_transient_errors_are_retried(self):
        self.api.faults = {
            LIST: [error(503, "unavailable"), (502, b"<html>")],
            ASSIGN: [error(423, "locked"), error(409, "conflict"), error(429, "rate_limit_exceeded")],
            POLL: [error(429, "rate_limit_exceeded"), DROPPED],
        }
        self.assert_assigns()

    def test_lasting_rate_limit_fails_after_few_requests(self):
        self.api.faults[LIST] = [error(429, "rate_limit_exceeded")] * 100
        self.assert_fails("timed out: Hetzner returned rate_limit_exceeded")
        self.assertLess(len(self.api.requests), 15)

    def test_refused_assignment_is_not_retried(self):
        self.api.faults[ASSIGN] = [error(403, "forbidden", "not allowed")]
        self.assert_fails("forbidden: not allowed")
        self.assertEqual(self.writes(), [ASSIGN])

    def test_refused_connection_fails(self):
        with socket.socket() as not_listening:
            not_listening.bind(("127.0.0.1", 0))
            self.url = f"http://127.0.0.1:{not_listening.getsockname()[1]}/v1"
            self.assert_fails("timed out: no valid response from 127.0.0.1")

    def test_late_response_to_an_accepted_assignment(self):
        self.request_timeout = 0.2
        self.api.faults[ASSIGN] = [LATE]
        start = time.monotonic()
        self.assert_assigns()
        self.assertLess(time.monotonic() - start, 2)

    def test_failed_action_fails(self):
        self.api.action_error = {"code": "action_failed", "message": "no route"}
        self.assert_fails("action 99 failed with action_failed: no route")

    def test_unfinished_action_fails_until_it_succeeds(self):
        self.api.polls_left = 100
        self.assert_fails("action 99 is still running")
        self.assert_fails("action 99 is still running")
        self.assert_assigns()
        self.assertEqual(self.writes(), [ASSIGN])

    def test_result_is_read_back(self):
        for response in [error(422, "floating_ip_assigned"), (201, {"action": {"id": 99, "status": "success"}})]:
            self.api.faults[ASSIGN] = [response]
            self.assert_fails("to server 11 instead of server 12")

    def test_redirect_is_not_followed(self):
        self.api.faults[LIST] = [(302, {})]
        self.assert_fails("unexpected response")
        self.assertEqual(self.api.requests, [LIST])

    def test_token_is_never_printed(self):
        self.api.faults[LIST] = [error(401, "unauthorized", f"unknown token\n{TOKEN}")]
        self.assert_fails("unauthorized: unknown token [token]")
        for content in [b"", f"{TOKEN}\n{TOKEN}".encode(), TOKEN.encode() + b"\xff"]:
            self.token_file.write_bytes(content)
            self.assert_fails("must contain only the API token")

    def test_missing_token_file_is_named(self):
        self.token_file.unlink()
        self.assert_fails(str(self.token_file))


if __name__ == "__main__":
    unittest.main()
