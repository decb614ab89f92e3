"""URL lists that span two clusters."""

from contextlib import ExitStack
from queue import Queue

from cluster import GUESTS, Cluster
from shardloom_client import BadCall, CallError, Client, InDoubt, Unavailable
from test_client import OVERLOADED, OWNER_LOST, ok, problem
from test_failover import ServerTestCase

# Clusters of `shardloom dev`, which are the only ones between which a client switches.
OWN, OTHER = "00000000aaaaaaaa", "00000000bbbbbbbb"
OK_A, OK_B = ok(shardloom_cluster=OWN), ok(shardloom_cluster=OTHER)
WRONG = problem(421, "wrong-cluster", "no", shardloom_cluster=OTHER)


def sent_ids(server):
    return [headers.get("shardloom-cluster") for _, headers, _ in server.got]


class ClusterPinning(ServerTestCase):
    def setUp(self):
        self.resources = ExitStack()
        self.addCleanup(self.resources.close)
        self.warnings = self.resources.enter_context(self.assertLogs("shardloom_client")).output

    def client(self, *urls, **options):
        return self.resources.enter_context(Client(urls, **options))

    def test_other_cluster_is_skipped_with_one_warning(self):
        own, other = self.serve(OK_A, OVERLOADED, OVERLOADED, OK_A), self.serve(WRONG)
        client = self.client(own.url, other.url)
        client.ask("w", "k")
        client.call("w", "k")
        self.assertEqual(sent_ids(other), [OWN, OWN])
        self.assertEqual([other.url in warning for warning in self.warnings], [True])

    def test_mistyped_id_is_named_in_errors(self):
        url = self.serve(WRONG).url
        for cluster in ["", "production", OWN[8:], OWN + "0"]:
            self.assertRaisesRegex(ValueError, f"not '{cluster}'", Client, url, cluster=cluster)
        breaks = Queue()
        with self.client(url, cluster=OWN).connect("w", "k", timeout=1, on_break=breaks.put) as socket:
            cause = breaks.get(timeout=30)
            with self.assertRaises(Unavailable) as raised:
                socket.send("m")
        self.assertIn(f"last error: {cause.detail}", raised.exception.detail)

    def test_other_services_are_left(self):
        dashboard, other = self.serve(problem(401, "unauthenticated", "no")), self.serve(ok())
        servers = [dashboard, other, self.serve(WRONG), self.serve(OK_A)]
        client = self.client(*(server.url for server in servers), cluster=OWN)
        self.assertRaisesRegex(BadCall, "unauthenticated", client.call, "w", "k")
        self.assertRaisesRegex(InDoubt, "bad-answer", client.call, "w", "k")
        self.assertEqual(client.call("w", "k").headers["shardloom-cluster"], OWN)

    def test_majority_is_adopted_unless_the_id_is_fixed(self):
        for cluster, expected in [(None, [None, OWN, OTHER]), (OWN, [OWN, OWN, OWN])]:
            first = self.serve(OK_A, WRONG, ok(shardloom_cluster=expected[2]))
            client = self.client(first.url, self.serve(WRONG).url, cluster=cluster)
            client.call("w", "k")
            client.call("w", "k")
            self.assertEqual(sent_ids(first), expected)

    def test_client_never_switches_from_or_to_a_production_cluster(self):
        for own, other in [("a" * 16, "b" * 16), ("a" * 16, OTHER), (OWN, "b" * 16)]:
            rejection = problem(421, "wrong-cluster", "no", shardloom_cluster=other)
            server = self.serve(ok(shardloom_cluster=own), rejection)
            client = self.client(server.url, tries_max=2)
            client.call("w", "k")
            self.assertRaisesRegex(Unavailable, "wrong-cluster", client.call, "w", "k")
            self.assertEqual(sent_ids(server), [None, own, own])

    def test_call_in_doubt_keeps_its_cluster(self):
        server = self.serve(OK_A, OWNER_LOST, WRONG, WRONG, OK_B)
        client = self.client(server.url, tries_max=3)
        client.call("w", "k")
        with self.assertRaisesRegex(InDoubt, "wrong-cluster"):
            client.object("w", "k").add()
        client.call("w", "k")
        self.assertEqual(sent_ids(server), [None, OWN, OWN, OWN, OTHER])

    def test_feeds_and_sockets_follow_a_replaced_cluster(self):
        for open_updates in [Client.follow, Client.connect]:
            server = self.serve(OK_A, WRONG, problem(404, "unknown-workload", "no"))
            client = self.client(server.url)
            client.call("w", "k")
            with self.assertRaisesRegex(BadCall, "unknown-workload"):
                next(open_updates(client, "w", "k"))
            self.assertEqual(sent_ids(server), [None, OWN, OTHER])

    def test_reply_or_refusal_of_another_cluster_is_discarded(self):
        statuses = (400, 404, 409, 422)
        refusals = [problem(status, "failed", "no", shardloom_cluster=OTHER) for status in statuses]
        for step in [OK_B, *refusals]:
            urls = self.serve(step).url, self.serve(OK_A).url
            plain, keyed, query = (self.client(*urls, cluster=f" {OWN.upper()}\r\n") for _ in range(3))
            self.assertRaisesRegex(InDoubt, "wrong-cluster", plain.call, "w", "k")
            for reply in keyed.call("w", "k", idempotency_key="i"), query.ask("w", "k"):
                self.assertEqual(reply.headers["shardloom-cluster"], OWN)

    def test_feeds_and_sockets_leave_another_cluster_that_answered(self):
        for open_updates in [Client.follow, Client.connect]:
            other, own = self.serve(OK_B), self.serve(problem(404, "unknown-workload", "no"))
            with self.assertRaisesRegex(BadCall, own.url):
                next(open_updates(self.client(other.url, own.url, cluster=OWN), "w", "k"))

    def test_feeds_and_sockets_skip_a_minority_of_other_servers(self):
        for open_updates in [Client.follow, Client.connect]:
            stale = [self.serve(ok()).url for _ in range(2)]
            nodes = self.serve(WRONG).url, self.serve(problem(404, "unknown-workload", "no")).url
            for urls, code in [((stale[0], *nodes), "unknown-workload"), (stale, "bad-answer")]:
                with self.assertRaisesRegex(CallError, code):
                    next(open_updates(self.client(*urls, cluster=OWN), "w", "k"))

    def test_refusal_sets_the_id(self):
        own = self.serve(problem(400, "invalid", "rolled-back", shardloom_cluster=OWN), OVERLOADED, OK_A)
        other = self.serve(WRONG)
        client = self.client(own.url, other.url)
        self.assertRaisesRegex(CallError, "invalid", client.call, "w", "k")
        client.call("w", "k")
        self.assertEqual(sent_ids(other), [OWN])

    def test_failover_does_not_write_to_another_real_cluster(self):
        own, other = Cluster(self.resources, [4]), Cluster(self.resources, [5])
        for cluster in (own, other):
            cluster.command("deploy", GUESTS / "word-count.wasm", "--name", "words")
        fixed = self.client(*other.urls, *own.urls, cluster=own.command("status")["cluster_id"])
        self.assertEqual(fixed.call("words", "k", "add", timeout=float("inf")).tries, 2)

        client = self.client(*own.urls, *other.urls, tries_max=2)
        # Only the second request carries the ID, which must not prevent the replay.
        first, replay = (client.call("words", "k", "add", idempotency_key="i") for _ in range(2))
        self.assertEqual(first.body, replay.body)
        own.kill(0)
        with self.assertRaisesRegex(Unavailable, "wrong-cluster"):
            client.call("words", "k", "add")
