"""Tests the Python client against a cluster. `sockets.rs` runs it, and kills the first node after "ready"."""

import itertools
import json
import os
import unittest
import urllib.request
import uuid

from shardloom_client import BadCall, Client, Invalid, SocketUpdate

SERVERS = os.environ["SHARDLOOM_SERVER"].split(",")
KEY = str(uuid.uuid4())
check = unittest.TestCase()


def create_token(seconds):
    body = json.dumps({"name": f"t-{uuid.uuid4()}", "role": "caller", "expires_in_s": seconds}).encode()
    headers = {"authorization": f"Bearer {os.environ['SHARDLOOM_TOKEN']}", "content-type": "application/json"}
    request = urllib.request.Request(f"{SERVERS[0]}/v1/admin/access", body, headers)
    with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request) as response:
        return json.load(response)["token"]


def next_message(socket):
    while (update := next(socket)).kind != "message":
        check.assertEqual(update.kind, "open")
    return update.data


def expired_token_is_replaced(lasting_token):
    has_opened = False
    client = Client(SERVERS, token=lambda: lasting_token if has_opened else create_token(4))
    with client.connect("live", KEY, "echo") as socket:
        check.assertEqual(next(socket).kind, "open")
        has_opened = True
        check.assertEqual(next(socket).code, 3000)
        check.assertEqual(next(socket), SocketUpdate("open", 2))


def rejected_token_is_retried(lasting_token):
    client = Client(SERVERS, token=itertools.cycle(["stale", lasting_token]).__next__)
    check.assertEqual(client.call("live", KEY, "get").tries, 2)
    with client.follow("live", KEY, "params", params={"name": "a b"}) as feed:
        check.assertEqual(next(feed).data, "name=a%20b")
    with client.connect("live", KEY, "params", params={"name": "a b"}) as socket:
        check.assertEqual(next_message(socket), "name=a%20b")


def data_keeps_type_and_content(client):
    large = os.urandom(3 << 20)
    with client.connect("live", KEY, "echo", timeout=60) as socket:
        messages = [large, "é" * (1 << 20), b"hi", "", b""]
        for message in messages:
            socket.send(message)
        check.assertTrue([next_message(socket) for _ in messages] == messages)
        with client.follow("live", KEY, "view") as feed:
            next(feed)
            client.call("live", KEY, "publish-binary", b"blob " + large, timeout=60)
            check.assertTrue(next(feed).data == next_message(socket) == large)
        socket.send(bytes(5 << 20))
        check.assertEqual(next(socket).code, 1009)
        check.assertRaisesRegex(BadCall, "too-large", next, socket)


def components_accept_subscribers(client):
    with client.follow_path("web", "/feed", params={"key": KEY}) as feed:
        check.assertEqual(next(feed).data, f"/feed?key={KEY} ")
    with client.connect_path("web", "/feed", params={"key": KEY}) as socket:
        socket.send("hello")
        check.assertEqual(next_message(socket), f"/feed?key={KEY} ")
        check.assertEqual(next_message(socket), f"/feed?key={KEY} hello")


def rejected_handshakes_are_typed(client):
    check.assertRaises(Invalid, next, client.connect("live", KEY, "missing"))
    socket = Client(SERVERS, token="stale").connect("live", KEY, "echo")
    check.assertRaisesRegex(BadCall, "unauthenticated", next, socket)


def socket_fails_over_without_resending(client):
    with client.connect("live", KEY, "talk") as socket:
        check.assertEqual(next_message(socket), "0")
        socket.send("")
        check.assertEqual([next_message(socket), next_message(socket)], ["1", "1"])
        print("ready", flush=True)
        check.assertEqual(next(socket), SocketUpdate("close", 1, code=1006, sent=1))
        check.assertEqual(next_message(socket), "1")
        check.assertEqual(socket.send(""), 2)
        check.assertEqual([next_message(socket), next_message(socket)], ["2", "2"])


token = create_token(3600)
expired_token_is_replaced(token)
rejected_token_is_retried(token)
data_keeps_type_and_content(Client(SERVERS, token=token))
components_accept_subscribers(Client(SERVERS, token=token))
rejected_handshakes_are_typed(Client(SERVERS, token=token))
socket_fails_over_without_resending(Client(SERVERS, token=token))
