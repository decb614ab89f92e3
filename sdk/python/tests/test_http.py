"""The helper for components of wasi:http, against a world in memory."""

import tempfile
import unittest
from pathlib import Path

from shardloom_testing import world

import shardloom_componentize
import shardloom_http
from shardloom_http import Bucket, HttpError, Request, Response, Sender, expiry, json_response, messages, serve, timers


def ask(answer, target: str = "/", **rest):
    return world.request(serve(answer), "GET", target, **rest)


def of(target: str, headers: list[tuple[str, str]] | None = None) -> Request:
    path, _, query = target.partition("?")
    return Request("GET", path, query, headers or [], b"")


class Case(unittest.TestCase):
    def setUp(self) -> None:
        world.reset()


class Serving(Case):
    def test_what_a_function_returns_becomes_a_response(self) -> None:
        text = ("content-type", "text/plain; charset=utf-8")
        for answered, status, body, headers in [
            (None, 204, b"", []),
            ("é", 200, b"\xc3\xa9", [text]),
            (b"\xff" * 200_000, 200, b"\xff" * 200_000, []),
            (json_response({"a": "é"}, 201), 201, b'{"a":"\xc3\xa9"}', [("content-type", "application/json")]),
            (Response("x", headers={"Content-Type": "text/x"}), 200, b"x", [("content-type", "text/x")]),
            (Response(status=302, headers=[("x-a", "1"), ("x-a", "é")]), 302, b"", [("x-a", "1"), ("x-a", "é")]),
        ]:
            with self.subTest(status=status):
                got = ask(lambda _, answered=answered: answered)
                self.assertEqual((got.status, got.body, got.headers), (status, body, headers))

    def test_what_is_no_response_is_a_mistake_of_the_guest(self) -> None:
        for answered in [{}, 1, Response(status=99), Response(headers={"a b": "c"}), Response(headers={"host": "x"})]:
            with self.subTest(answered=answered), self.assertRaises((TypeError, ValueError)):
                ask(lambda _, answered=answered: answered)
        self.assertEqual(len(world.logged), 5)

    def test_an_http_error_is_a_response_and_another_exception_traps(self) -> None:
        def refuse(_: Request) -> None:
            raise HttpError(409, "not so")

        refused = ask(refuse)
        self.assertEqual((refused.status, refused.text, world.logged), (409, "not so\n", []))

        def fail(_: Request) -> None:
            raise KeyError("gone")

        with self.assertRaises(KeyError):
            ask(fail)
        self.assertIn("test_http.py", world.logged[0][2])


class Requests(Case):
    def test_a_request_is_read_by_its_parts(self) -> None:
        cookies = [("cookie", 'a=1; sid="v w"; b'), ("x-one", "1"), ("cookie", "late=2=3")]
        request = of("/a%2Fb//c%20d?x=1&n%C3%A4me=a+b%2B&x=2&y", cookies)
        self.assertEqual(request.path, "/a%2Fb//c%20d")
        self.assertEqual(request.segments, ["a/b", "", "c d"])
        self.assertEqual([request.query(name) for name in ["x", "näme", "y", "z"]], ["1", "a b+", "", None])
        self.assertEqual([request.cookie(name) for name in ["sid", "late", "c"]], ["v w", "2=3", None])
        self.assertEqual((request.header("X-One"), request.header("x-two")), ("1", None))
        for wrong in [lambda: of("/%ff").segments, lambda: of("/?a=%ff").query("a")]:
            with self.assertRaises(HttpError) as raised:
                wrong()
            self.assertEqual(raised.exception.status, 400)
        self.assertEqual(of("/").segments, [""])

    def test_a_body_comes_whole_and_is_text_or_json_where_it_should_be(self) -> None:
        self.assertEqual(ask(lambda request: json_response(request.json()), body='{"é":1}').text, '{"é":1}')
        self.assertEqual(ask(lambda request: str(len(request.body)), body=b"x" * 200_000).text, "200000")
        wrong = ask(lambda request: request.text(), body=b"\xff")
        self.assertEqual((wrong.status, wrong.text), (400, "the body must be UTF-8\n"))
        self.assertEqual(ask(lambda request: request.json(), body="{").status, 400)

    def test_the_method_the_scheme_and_the_headers_are_the_callers(self) -> None:
        def tell(request: Request) -> Response:
            return json_response([request.method, request.scheme, request.authority, request.headers])

        told = world.request(serve(tell), "PURGE", "/", headers={"X-A": "é"}, tls=True)
        self.assertEqual(told.text, '["PURGE","https","localhost",[["x-a","é"]]]')
        self.assertIn('"PUT"', world.request(serve(tell), "PUT", "/").text)


class State(Case):
    def test_what_is_kept_in_a_bucket_comes_back_as_it_went(self) -> None:
        one, other = Bucket("one"), Bucket("other")
        one.set("text", "é")
        one.set("bytes", b"\x00\xff")
        one.set_json("json", {"a": [1, None]})
        one.set("empty", "")
        self.assertEqual((one.get_text("text"), one.get("bytes"), one.get_json("json")), ("é", b"\x00\xff", {"a": [1, None]}))
        self.assertEqual((one.get_text("empty"), one.get("none"), one.get_json("none", 7)), ("", None, 7))
        self.assertEqual((one.has("empty"), one.has("none"), other.has("text")), (True, False, False))
        one.delete("text")
        one.delete("text")
        self.assertEqual(list(one.keys()), ["bytes", "empty", "json"])
        self.assertEqual((one.increment("n"), one.increment("n", -3)), (1, -2))
        one.set("most", str(2**63 - 1))
        for wrong in [lambda: one.get_text("bytes"), lambda: one.increment("json"), lambda: one.increment("most")]:
            with self.assertRaises(HttpError) as raised:
                wrong()
            self.assertEqual(raised.exception.status, 500)

    def test_keys_are_read_over_all_pages(self) -> None:
        many = Bucket("many")
        for number in range(2500):
            many.set(f"{number:04}", "")
        keys = list(many.keys())
        self.assertEqual((len(keys), keys[0], keys[-1]), (2500, "0000", "2499"))

    def test_a_response_of_5xx_and_a_trap_take_back_what_was_written(self) -> None:
        kept = Bucket("kept")

        def answer(status: int):
            def write(_: Request) -> Response:
                kept.set("key", str(status))
                return Response("after the write", status)

            return write

        def write_and_raise(_: Request) -> None:
            kept.set("key", "raised")
            raise HttpError(404, "after the write")

        for status, value in [(500, None), (404, "404"), (503, "404"), (200, "200")]:
            ask(answer(status))
            self.assertEqual(ask(write_and_raise).status, 404)
            self.assertEqual(kept.get_text("key"), value)

        def trap(_: Request) -> None:
            kept.set("key", "gone")
            raise KeyError("a trap")

        with self.assertRaises(KeyError):
            ask(trap)
        self.assertEqual(kept.get_text("key"), "200")

    def test_a_write_that_is_not_taken_is_a_response_of_500_with_the_hosts_words(self) -> None:
        kept = Bucket("kept")
        long = ask(lambda _: kept.set("key", "x" * ((8 << 20) + 1)))
        self.assertEqual((long.status, long.text), (500, "the value has 8388609 bytes; value_bytes allows 8388608\n"))
        self.assertEqual(ask(lambda _: kept.set("k" * 1025, "")).status, 500)
        world.full = True
        self.assertEqual(ask(lambda _: kept.set("key", "x")).status, 500)

    def test_settings_are_the_hosts(self) -> None:
        world.config["greeting"] = "hello"
        self.assertEqual((shardloom_http.config("greeting"), shardloom_http.config("none")), ("hello", None))


class Timers(Case):
    def test_a_timer_posts_to_its_path_for_the_key_of_the_request(self) -> None:
        def answer(request: Request) -> Response:
            if request.method == "PUT":
                timers.set("later", "/a%20b/fire?x=1", after=1, body="over")
            names = [timer.name for timer in timers.all()]
            told = [request.method, request.path, request.query("x"), request.header("shardloom-from"), request.text(), names]
            return json_response(told)

        self.assertIn('["later"]', world.request(serve(answer), "PUT", "/a%20b/set").text)
        self.assertEqual([timer.method for timer in world.timers("a b")], ["/a%20b/fire?x=1"])
        [fired] = world.advance(1)
        self.assertEqual(fired.text, '["POST","/a%20b/fire","1","timer later","over",["later"]]')
        world.request(serve(answer), "PUT", "/", key="named")
        self.assertEqual(len(world.timers("named")), 1)

    def test_one_that_is_refused_is_set_aside_and_one_that_fails_is_tried_again(self) -> None:
        def answer(request: Request) -> None:
            if request.method == "GET":
                timers.set("later", "/key", after=1, body=request.query("status") or "")
                return
            Bucket("kept").set("key", "written")
            raise HttpError(int(request.text()), "as asked")

        begun = world.now()
        for status, tries, due_at in [(409, 1, None), (503, 3, begun + 13)]:
            world.request(serve(answer), "GET", f"/key?status={status}")
            self.assertEqual([ended.status for ended in world.advance(5)], [status] * tries)
            self.assertEqual([timer.due_at for timer in world.timers("key")], [due_at])
        self.assertEqual(len(world.advance(100_000)), 7)
        self.assertEqual([timer.due_at for timer in world.timers("key")], [None])
        self.assertIsNone(Bucket("kept").get("key"))

    def test_a_response_of_5xx_sets_nothing_and_what_is_not_taken_is_one(self) -> None:
        def answer(request: Request) -> Response:
            timers.set(request.query("name") or "", "/", after=1)
            return Response("after that", int(request.query("status") or ""))

        words = "a timer name must be 1 to 255 bytes, got 0\n"
        refused = world.request(serve(answer), "GET", "/key?status=404")
        self.assertEqual((refused.status, refused.text), (500, words))
        for status, set_by_now in [(500, 0), (404, 1)]:
            world.request(serve(answer), "GET", f"/key?status={status}&name=a")
            self.assertEqual(len(world.timers("key")), set_by_now)


class Expiry(Case):
    def test_a_value_is_gone_after_its_time_unless_it_is_written_again(self) -> None:
        one, other = Bucket("one"), Bucket("other")

        def write(_: Request) -> None:
            for key in ["é", "good", "counted"]:
                one.set(key, "1", expiry.after(1))
            one.set("good", "2")
            one.increment("counted")
            other.set_json("é", [1], expiry.after(2))

        ask(write)
        world.advance(0.999)
        self.assertEqual(list(one.keys()), ["counted", "good", "é"])
        world.advance(0.001)
        self.assertEqual((list(one.keys()), one.has("é"), other.get_json("é")), (["counted", "good"], False, [1]))
        world.advance(1)
        self.assertEqual(world.buckets.rows, {"one": {"good": b"2", "counted": b"2"}})

    def test_one_that_is_not_taken_is_a_response_of_500_as_any_other(self) -> None:
        def refused(bucket: str = "kept", key: str = "key", value: str = "") -> str:
            response = ask(lambda _: Bucket(bucket).set(key, value, expiry.after(1)))
            self.assertEqual(response.status, 500)
            return response.text

        self.assertEqual(refused(value="x" * ((8 << 20) + 1)), "the value has 8388609 bytes; value_bytes allows 8388608\n")
        self.assertEqual(refused(key="k" * 1025), "the key has 1025 bytes; key_bytes allows 1024\n")
        self.assertEqual(refused(bucket="b" * 256), "the bucket name is 256 bytes; the limit is 255\n")
        world.full = True
        self.assertEqual(refused(), "this shard has no room for more keys\n")


class Messages(Case):
    def test_a_message_posts_to_its_path_for_the_key_that_it_is_for(self) -> None:
        def answer(request: Request) -> Response:
            if request.method == "PUT":
                messages.send("b c", "/b%20c/add?x=1", "3")
                messages.send("2030", "/2030/add", workload="totals")
            elif request.sender == Sender("test", "a/b"):
                # It comes from the key that the message was for, whatever the path says.
                messages.send("d", "end")
            return json_response([request.method, request.path, request.query("x"), request.text()])

        world.request(serve(answer), "PUT", "/a%2Fb/set")
        ended = ['["POST","/b%20c/add","1","3"]', '["POST","/end",null,""]']
        self.assertEqual([response.text for response in world.deliver()], ended)
        [left] = world.messages()
        self.assertEqual((left.workload, left.key, left.method), ("totals", "2030", "/2030/add"))

    def test_one_that_is_refused_is_over_and_one_that_fails_holds_up_its_key(self) -> None:
        def answer(request: Request) -> None:
            if request.method == "GET":
                for key, status in [("a", 503), ("a", 200), ("b", 409), ("b", 200)]:
                    messages.send(key, "/", str(status))
                return
            if request.text() != "200":
                messages.send("b", "/", "200")
            raise HttpError(int(request.text()), "as asked")

        world.request(serve(answer), "GET", "/key")
        self.assertEqual([ended.status for ended in world.deliver()], [503, 409, 200])
        self.assertEqual([left.body for left in world.messages()], [b"503", b"200"])

    def test_one_that_fails_is_given_up_after_ten_tries(self) -> None:
        def answer(request: Request) -> None:
            if request.method == "POST":
                raise HttpError(500, "as asked")
            messages.send("key", "/")

        world.request(serve(answer), "GET", "/key")
        self.assertEqual([len(world.deliver()) for _ in range(11)], [1] * 10 + [0])
        self.assertEqual(world.messages(), [])

    def test_a_response_of_5xx_sends_nothing_and_what_is_not_taken_is_one(self) -> None:
        def answer(request: Request) -> Response:
            messages.send(request.query("to") or "", "/")
            return Response(status=int(request.query("status") or ""))

        for status, sent in [(500, 0), (404, 1)]:
            world.request(serve(answer), "GET", f"/key?status={status}")
            self.assertEqual(len(world.messages()), sent)
        refused = world.request(serve(answer), "GET", f"/key?status=404&to={'k' * 513}")
        words = "the message's key is 513 bytes; messages require a key of at most 512 bytes\n"
        self.assertEqual((refused.status, refused.text), (500, words))


class Building(unittest.TestCase):
    def test_the_names_of_a_module_say_which_world_it_is_for(self) -> None:
        with tempfile.TemporaryDirectory() as directory:
            module = Path(directory) / "handler.py"
            for text, world_name in [
                ("Handler = 1", "shard-handler-timed"),
                ("class Handler: pass", "shard-handler-timed"),
                ("from a import b as IncomingHandler", "http-proxy-common"),
                ("IncomingHandler: type = int", "http-proxy-common"),
                ("from shardloom_http.where import place\nIncomingHandler = 1", "http-proxy-placed"),
                ("import shardloom_http.where\nIncomingHandler = 1", "http-proxy-placed"),
                ("from shardloom_http import serve, timers\nIncomingHandler = 1", "http-proxy-placed"),
                ("from shardloom_http import fetch\nIncomingHandler = 1", "http-proxy-common-sending"),
                ("from shardloom_http.fetch import get\nIncomingHandler = 1", "http-proxy-common-sending"),
                ("from shardloom_http import fetch, timers\nIncomingHandler = 1", "http-proxy-placed-sending"),
                ("from shardloom_http import Bucket, serve\nIncomingHandler = 1", "http-proxy-common"),
                # What writes to the log needs a host that has one.
                ("from shardloom_http import log, serve\nIncomingHandler = 1", "http-proxy"),
                ("import shardloom_http\nIncomingHandler = 1", "http-proxy"),
                ("IncomingHandler = 1\ndef late():\n    from shardloom_log import info", "http-proxy"),
                ("from shardloom_http import fetch, log\nIncomingHandler = 1", "http-proxy-sending"),
                ("from shardloom_http import messages\nIncomingHandler = 1", "http-proxy-placed"),
                ("from shardloom_http.expiry import after\nIncomingHandler = 1", "http-proxy-placed"),
            ]:
                module.write_text(text)
                self.assertEqual(shardloom_componentize.world_of(module), world_name)
            module.write_text("from beside import words\nIncomingHandler = 1")
            module.with_name("beside.py").write_text("import shardloom_log")
            self.assertEqual(shardloom_componentize.world_of(module), "http-proxy")
            for text in ["", "def answer(): Handler = 1", "Handler = IncomingHandler = 1"]:
                module.write_text(text)
                with self.assertRaises(SystemExit):
                    shardloom_componentize.world_of(module)


if __name__ == "__main__":
    unittest.main()
