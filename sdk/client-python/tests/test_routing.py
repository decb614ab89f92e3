"""Routing against a cluster of three nodes, and the router's caches."""

import itertools
import unittest
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from http.client import HTTPConnection
from unittest.mock import patch
from uuid import uuid4

from cluster import GUESTS, Cluster, until
from shardloom_client import CallError, Client
from shardloom_key_hash import hash_key
from shardloom_key_placement import KEY_LENGTH_MAX, KEYS_MAX, WORKLOADS_MAX, Placement
from shardloom_routing import Router


def keys(prefix):
    """Returns keys of every length that the hash treats differently."""
    return [str(prefix) + ("abcdéfghij" * 5)[:length] for length in range(50)]


def add(client, key, workload="words"):
    return client.call(workload, key, "add", idempotency_key=str(uuid4()), timeout=60)


def owner_of(reply):
    return f"http://{reply.headers['shardloom-node-http']}"


def key_on(client, url):
    """Returns a key of the node, with a total of 1."""

    def try_key():
        key = str(uuid4())
        return owner_of(add(client, key)) == url and key

    return until(try_key)


class ClusterRouting(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        resources = ExitStack()
        cls.addClassCleanup(resources.close)
        cls.cluster = Cluster(resources)
        cls.urls = cls.cluster.urls
        deploy = ["deploy", GUESTS / "word-count.wasm", "--callers", "token"]
        cls.cluster.command(*deploy, "--name", "words")
        cls.cluster.command(*deploy, "--name", "tenants", "--shard-function", GUESTS / "by-tenant.wasm")
        cls.token = cls.cluster.command("token", "create", "--role", "caller", "--name", "app")["token"]
        real_request = HTTPConnection.request

        def request(connection, verb, *arguments):
            if verb == "POST":
                cls.receiver = f"http://{connection.host}:{connection.port}"
            real_request(connection, verb, *arguments)

        resources.enter_context(patch.object(HTTPConnection, "request", request))

    def client(self, urls=None, **options):
        client = Client(urls or self.urls, token=self.token, **options)
        self.addCleanup(client.close)
        return client

    def count_forwards(self, client, keys, workload="words"):
        return sum(owner_of(add(client, key, workload)) != self.receiver for key in keys)

    def test_new_keys_go_to_their_owners(self):
        client = self.client()
        key_on(client, self.urls[1])
        rounds = itertools.count()
        until(lambda: self.count_forwards(client, keys(next(rounds))) == 0)

    def test_known_keys_of_custom_shard_function_go_to_their_owners(self):
        client = self.client()
        tenants = [f"{tenant}:ada" for tenant in keys("t")]
        until(lambda: self.count_forwards(client, tenants, "tenants") == 0)

    def test_call_without_idempotency_key_is_routed_only_on_request(self):
        for options, node in [({}, 0), ({"routing": "off"}, 0), ({"routing": "all"}, 1)]:
            client = self.client(**options)
            client.call("words", key_on(client, self.urls[1]))
            self.assertEqual(self.receiver, self.urls[node])

    def test_unlisted_owner_is_not_contacted(self):
        client = self.client([self.urls[0], self.urls[2]])
        add(client, key_on(client, self.urls[1]))
        self.assertEqual(self.receiver, self.urls[0])

    # Tests run in alphabetical order. This one is last, because it kills a node.
    def test_unresponsive_owner_falls_back_and_executes_once(self):
        clients = [self.client(), self.client()]
        owned = [key_on(client, self.urls[2]) for client in clients]
        for client, key, fault in zip(clients, owned, [self.cluster.pause, self.cluster.kill], strict=True):
            fault(2)
            reply = add(client, key)
            self.assertEqual(reply.text, "2")
            self.assertGreater(reply.tries, 1)
            self.assertEqual(self.count_forwards(client, [key]), 0)

        # Without its peers, the second node responds but loses its lease.
        client = self.client()
        key = key_on(client, self.urls[1])
        self.cluster.pause(0)
        with ThreadPoolExecutor() as pool:
            pending = pool.submit(add, client, key)
            until(lambda: self.receiver == self.urls[1])
            until(lambda: self.receiver == self.urls[0])
            self.cluster.resume(0)
            self.assertEqual(pending.result().text, "2")


class Caches(unittest.TestCase):
    def test_latest_reply_selects_among_configured_nodes_that_have_not_failed(self):
        router = Router(["https://a.test", "http://[::1]:7080"], "safe")

        def owner_after(address):
            router.record_reply("w", "k", 7, address, None)
            return router.owner("w", "k", True)

        self.assertEqual(owner_after("A.test:443"), 0)
        self.assertIsNone(owner_after("a.test:80"))
        router.record_failure(1, CallError("conflict", "", executed="no", status=409))
        self.assertEqual(owner_after("[::1]:7080"), 1)
        router.record_failure(1, CallError("unreachable", "", executed="no"))
        self.assertIsNone(router.owner("w", "k", True))
        self.assertIsNone(owner_after("[::1]:7080"))

    def test_placement_is_bounded(self):
        placement = Placement()
        for key in range(2 * KEYS_MAX):
            placement.observe("w", str(key), 7, "per-key")
        self.assertIsNone(placement.shard("w", "100"))

        long = "k" * (KEY_LENGTH_MAX + 1)
        placement.observe("w", long, 7, "per-key")
        self.assertIsNone(placement.shard("w", long))

        placement.observe("w", "k", 7, "per-key")
        self.assertEqual(placement.shard("w", "k"), 7)
        placement.observe("w", "k", 7, "7-7")
        self.assertEqual(placement.shard("w", "unseen"), 7)
        for workload in range(WORKLOADS_MAX):
            placement.observe(str(workload), "k", 7, "7-7")
        self.assertIsNone(placement.shard("w", "unseen"))

    def test_placement_converges_after_every_reshard(self):
        def choose(items, key):
            return items[(hash_key(key) * len(items)) >> 64]

        layouts = [(None, range(16)), ("16-16", [16]), ("16-16,30-32", [16, 30, 31, 32]), ("0-29", range(30))]
        placement = Placement()
        for step in range(100):
            layout, shards = choose(layouts, f"key {step}")
            # A reply from before the switch can carry the new layout.
            placement.observe("w", "late", 99, layout)
            for key in (f"seen {step} {number}" for number in range(1 if layout else 200)):
                placement.observe("w", key, choose(shards, key), layout)
            for key in keys("unseen"):
                self.assertEqual(placement.shard("w", key), choose(shards, key), (step, layout))

    def test_key_that_the_layout_does_not_explain_is_missed_at_most_once(self):
        for layout in [None, "0-3", "per-key"]:
            placement, missed = Placement(), []
            for key in 4 * keys("k"):
                shard = 7 + len(key) % 3
                if placement.shard("w", key) != shard:
                    missed.append(key)
                placement.observe("w", key, shard, layout)
            self.assertEqual(len(missed), len(set(missed)), layout)

    def test_only_valid_ranges_route_unseen_keys(self):
        router = Router(["http://a.test:1", "http://a.test:2"], "safe")
        for layout in ["7-7", "", "per-key", "7", "7-6", "7-7,7-7", "7-65536", "7-7,"]:
            router.record_reply("w", "k", 7, "a.test:2", layout)
            self.assertEqual(router.owner("w", "unseen", True), 1 if layout == "7-7" else None, layout)
