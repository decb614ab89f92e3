"""Outbound requests and streams on a real node."""

import threading
import unittest
from http.client import HTTPConnection
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import shared_node

SITE = "/w/outside/"
#: Seconds to wait for anything that should happen immediately.
DEADLINE_S = 60


class Hello(BaseHTTPRequestHandler):
    """Another host."""

    def do_GET(self) -> None:
        self.send_response(200)
        self.end_headers()
        self.wfile.write(b"hello from outside")

    def log_message(self, *_: object) -> None:
        """Tells nobody."""


class OnACluster(unittest.TestCase):
    component: Path
    #: Where the other host is.
    host: str

    @classmethod
    def setUpClass(cls) -> None:
        cls.component = shared_node.build(Path(__file__).with_name("outside.py"), "outside")
        server = cls.enterClassContext(ThreadingHTTPServer(("127.0.0.1", 0), Hello))
        cls.host = f"127.0.0.1:{server.server_port}"
        threading.Thread(target=server.serve_forever).start()
        cls.addClassCleanup(server.shutdown)

    def deploy(self, *flags: str) -> HTTPConnection:
        """Deploys the component, and returns a connection to the node."""
        shared_node.command("deploy", str(self.component), "--key-from", "whole-path", *flags)
        connection = HTTPConnection(shared_node.address(), timeout=DEADLINE_S)
        self.addCleanup(connection.close)
        return connection

    def fetched(self, connection: HTTPConnection) -> str:
        """What the component says of the other host."""
        connection.request("GET", f"{SITE}?url=http://{self.host}/")
        return connection.getresponse().read().decode()

    def test_another_host_is_reached_once_the_deploy_grants_it(self) -> None:
        self.assertIn(
            f"HTTP-request-denied: the workload has no grant for this host: deploy with `--grant http:{self.host}`",
            self.fetched(self.deploy()),
        )
        self.assertEqual(self.fetched(self.deploy("--grant", f"http:{self.host}")), "hello from outside")

    def test_each_part_of_a_body_is_back_before_the_next_one_is_sent(self) -> None:
        connection = self.deploy("--stream")
        connection.putrequest("PUT", SITE)
        connection.putheader("transfer-encoding", "chunked")
        connection.endheaders(b"3\r\none\r\n")
        response = connection.getresponse()
        self.assertEqual(response.read(3), b"ONE")
        connection.send(b"3\r\ntwo\r\n")
        self.assertEqual(response.read(3), b"TWO")
        connection.send(b"0\r\n\r\n")
        self.assertEqual(response.read(), b"")


if __name__ == "__main__":
    unittest.main()
