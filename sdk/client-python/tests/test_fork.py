"""A child process must not use its parent's connections, locks or threads."""

import gc
import os
import signal
import subprocess
import sys
import unittest
from contextlib import ExitStack
from pathlib import Path

import test_socket
from shardloom_client import Client, subscribe
from test_client import Server, ok

WAIT_S_MAX = 20


def in_child(action):
    """Runs the action in a child that exits normally, so that finalizers and exit handlers run."""
    pid = os.fork()
    if pid == 0:
        signal.alarm(WAIT_S_MAX)
        action()
        gc.collect()
        sys.exit(0)
    assert os.waitpid(pid, 0)[1] == 0


def assert_inherited(action):
    with unittest.TestCase().assertRaisesRegex(RuntimeError, "belongs to the parent process"):
        action()


def call_in_both(url):
    room = Client(url).object("chat", "lobby")
    room.count()
    in_child(room.count)
    room.count()


def call_with_held_locks(*urls):
    client = Client(urls)
    with ExitStack() as locks:
        locks.enter_context(client._router.get()._lock)
        locks.enter_context(client._nodes[0]._owner_watch.get()._lock)
        in_child(client.object("chat", "lobby").count)


def inherit_subscription(url):
    room = Client(url).object("chat", "lobby")
    updates = subscribe(room.history)
    assert next(updates).data == 1
    in_child(updates.close)
    in_child(lambda: assert_inherited(lambda: next(updates)))
    room.say()
    assert next(updates).data == 2


def inherit_socket(url):
    socket = Client(url).connect("chat", "lobby")
    assert socket.receive(WAIT_S_MAX).kind == "open"

    def child():
        assert_inherited(lambda: socket.send("child"))
        assert_inherited(socket.receive)
        socket.close()

    in_child(child)
    assert socket.send("parent") == 1
    assert socket.receive(WAIT_S_MAX).data == "parent"


@unittest.skipUnless(hasattr(os, "fork"), "requires fork()")
class Fork(unittest.TestCase):
    def serve(self):
        server = Server(ok(b"1", shardloom_shard="1"))
        self.addCleanup(server.end)
        return server

    def run_scenario(self, scenario, *urls):
        """Uses a new interpreter, so that the test runner and the servers are not forked."""
        path = os.pathsep.join([str(Path(__file__).resolve().parents[1]), *sys.path])
        result = subprocess.run(
            [sys.executable, "-W", "ignore::DeprecationWarning", __file__, scenario.__name__, *urls],
            env={**os.environ, "PYTHONPATH": path},
            capture_output=True,
            text=True,
            timeout=3 * WAIT_S_MAX,
        )
        self.assertEqual((result.returncode, result.stderr), (0, ""))

    def test_child_has_its_own_connection_and_idempotency_keys(self):
        server = self.serve()
        self.run_scenario(call_in_both, server.url)
        self.assertEqual(server.connections, 2)
        self.assertEqual(len({headers["idempotency-key"] for _, headers, _ in server.got}), 3)

    def test_child_has_its_own_locks(self):
        self.run_scenario(call_with_held_locks, self.serve().url, self.serve().url)

    def test_subscription_stays_with_the_parent(self):
        server = self.serve()
        streams = []
        handler_class = server.http.RequestHandlerClass
        reply = handler_class.do_POST

        def open_feed(handler):
            streams.append(handler.wfile)
            handler.wfile.write(b"HTTP/1.1 200 OK\r\ncontent-type: text/event-stream\r\n\r\n")
            handler.wfile.write(b"event: state\nid: 1\ndata: 1\n\n")

        def publish(handler):
            streams[0].write(b"event: said\nid: 2\ndata: 2\n\n")
            reply(handler)

        handler_class.do_GET = open_feed
        handler_class.do_POST = publish
        self.run_scenario(inherit_subscription, server.url)
        self.assertEqual(len(streams), 1)

    def test_socket_stays_with_the_parent(self):
        server = test_socket.Server(test_socket.echo)
        self.addCleanup(server.stop)
        self.run_scenario(inherit_socket, server.url)


if __name__ == "__main__":
    globals()[sys.argv[1]](*sys.argv[2:])
