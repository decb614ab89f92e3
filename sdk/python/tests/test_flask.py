"""Flask, Django and the standard library: the same requests get the same answers in tests and on a node.

They need the packages django, flask and tzdata; those on a node need componentize-py, too.
"""

from __future__ import annotations

import decimal
import io
import json
import re
import sys
import unittest
from contextlib import redirect_stderr
from http.client import HTTPConnection
from importlib import import_module
from importlib.util import find_spec
from pathlib import Path
from typing import TYPE_CHECKING

from shardloom_testing import Response, world

# isort: split
import shared_node
from test_samples import handler_of, shown_in

import shardloom_start

SHOP = Path(__file__).with_name("shop")
SETTINGS = {"SECRET_KEY": "s3", "TZ": "Asia/Tokyo"}
FORM, JSON = ({"content-type": f"application/{kind}"} for kind in ["x-www-form-urlencoded", "json"])
#: Where the packages are.
PACKAGES = [
    Path(spec.origin).parents[1] for spec in map(find_spec, ["django", "flask", "tzdata"]) if spec and spec.origin
]

if TYPE_CHECKING:
    Base = unittest.TestCase
else:
    Base = object


class Anywhere(Base):
    """What holds wherever the shop runs."""

    #: What was said when it was imported.
    warnings: str

    def ask(self, method: str, path: str, body: bytes = b"", headers: dict[str, str] | None = None) -> Response:
        raise NotImplementedError

    def logged(self) -> str:
        raise NotImplementedError

    def says(self, what: str) -> str:
        return self.ask("GET", f"/library/says/{what}").text

    def test_a_form_is_kept_and_leads_to_a_page_of_templates(self) -> None:
        added = self.ask("POST", "/zo%C3%AB/", b"item=%3Ct%C3%A9%3E", FORM)
        headers = dict(added.headers)
        self.assertEqual((added.status, headers["location"]), (303, "/w/shop/zo%C3%AB/"))
        page = self.ask("GET", "/zo%C3%AB/", headers={"cookie": headers["set-cookie"].partition(";")[0]}).text
        for part in ['href="/w/shop/static/shop.css"', "<p>added</p>", "<h1>zoë</h1>", "<li>&lt;té&gt;: 1</li>"]:
            self.assertIn(part, page)

    def test_a_static_file_is_sent_unless_the_caller_has_it(self) -> None:
        sent = self.ask("GET", "/static/shop.css")
        self.assertEqual(sent.body, (SHOP / "static/shop.css").read_bytes())
        again = self.ask("GET", "/static/shop.css", headers={"if-none-match": dict(sent.headers)["etag"]})
        self.assertEqual([again.status, self.ask("GET", "/static/other.css").status], [304, 404])

    def test_an_exception_is_logged_and_takes_back_what_was_written(self) -> None:
        self.assertEqual(json.loads(self.ask("PUT", "/bob/cup", b'{"count":3}', JSON).text), {"cup": 3, "each": 4})
        for body, status in [(b'{"count":0}', 500), (b'{"count":-1}', 422), (b"{", 400)]:
            self.assertEqual(self.ask("PUT", "/bob/cup", body, JSON).status, status)
        self.assertIn("<li>cup: 3</li>", self.ask("GET", "/bob/").text)
        self.assertIn("ZeroDivisionError", self.logged())

    def test_a_mistake_in_a_template_is_logged_with_its_line(self) -> None:
        self.assertEqual(self.ask("GET", "/bob/wrong").status, 500)
        self.assertIn('wrong.html", line 1', self.logged())

    def test_a_session_is_signed_with_the_deployments_secret(self) -> None:
        cookie = dict(self.ask("GET", "/ada/visits").headers)["set-cookie"].partition(";")[0]
        self.assertEqual(self.ask("GET", "/ada/visits", headers={"cookie": cookie}).text, "2")
        self.assertEqual(self.ask("GET", "/ada/visits", headers={"cookie": cookie.replace(".", "a.", 1)}).text, "1")

    def test_an_upload_that_flask_would_put_on_a_disk_is_read(self) -> None:
        line = b"a" * 600_000
        body = b'--b\r\ncontent-disposition: form-data; name="list"; filename="l"\r\n\r\n%s\nb\r\n--b--\r\n' % line
        sent = self.ask("POST", "/ada/list", body, {"content-type": "multipart/form-data; boundary=b"})
        self.assertEqual((sent.status, sent.body.replace(line, b"...")), (200, b"ada,...\nada,b\n"))

    def test_django_finds_its_views_templates_and_translations(self) -> None:
        self.assertEqual(self.ask("POST", "/blog/post", b"title=Tea", FORM).text, "Tea /w/shop/blog/post Montag\n")

    def test_frameworks_build_without_a_warning(self) -> None:
        self.assertEqual(self.warnings, "")

    def test_the_standard_library_says_what_is_so(self) -> None:
        for what, said in {
            "variables": str(sorted({**SETTINGS, "SHOP_COLOUR": "teal"}.items())),
            "loaded-dice": "True",
            "local-time": "('1970-01-01T00:00:00', 'UTC')",
            "zone": "17:06 CEST",
            "zones": "True",
            "decimal": "0.333333",
            "locale": "unsupported locale setting: components support only the C locale, got de_DE.UTF-8",
            "import": "1/2",
            "computed-import": "3",
            "pythons-import": "886313e1-3b8a-5372-9b90-0c9aee199e5d",
            "file": "h1 { color: teal }\n",
        }.items():
            with self.subTest(what):
                self.assertEqual(self.says(what), said)
        for what in ["dice", "shared-dice"]:
            self.assertNotEqual(float(self.says(what)), float(self.says(what)), what)


@unittest.skipUnless(len(PACKAGES) == 3, "pip install django flask tzdata")
class InTests(Anywhere, unittest.TestCase):
    handler: type

    @classmethod
    def setUpClass(cls) -> None:
        sys.path.append(str(SHOP))
        cls.addClassCleanup(sys.path.remove, str(SHOP))
        cls.addClassCleanup(shardloom_start.starts.clear)
        cls.addClassCleanup(decimal.setcontext, decimal.getcontext().copy())
        with redirect_stderr(io.StringIO()) as said:
            cls.handler = import_module("library").IncomingHandler
        cls.warnings = said.getvalue()

    def setUp(self) -> None:
        world.reset()
        world.config.update(SETTINGS)
        self.said = io.StringIO()

    def ask(self, method: str, path: str, body: bytes = b"", headers: dict[str, str] | None = None) -> Response:
        with redirect_stderr(self.said):
            return world.request(self.handler, method, path, body, {"x-forwarded-prefix": "/w/shop", **(headers or {})})

    def logged(self) -> str:
        return self.said.getvalue()

    def test_an_item_is_counted_in_the_readmes_sample(self) -> None:
        handler = handler_of(shown_in("Flask and other WSGI applications"))
        answers = [world.request(handler, "POST", "/ada/", "item=tea", FORM).text for _ in range(2)]
        self.assertEqual(answers, ['{"count":1}\n', '{"count":2}\n'])


@unittest.skipUnless(len(PACKAGES) == 3, "pip install django flask tzdata")
class OnANode(Anywhere, unittest.TestCase):
    @classmethod
    def setUpClass(cls) -> None:
        with redirect_stderr(io.StringIO()) as said:
            component = shared_node.build(SHOP / "library.py", "shop", sorted(set(PACKAGES)))
        cls.component, cls.warnings = component, said.getvalue()
        settings = [f"--config={name}={value}" for name, value in SETTINGS.items()]
        shared_node.command("deploy", str(component), "--key-from", "path:1", *settings)

    def ask(self, method: str, path: str, body: bytes = b"", headers: dict[str, str] | None = None) -> Response:
        connection = HTTPConnection(shared_node.address(), timeout=60)
        self.addCleanup(connection.close)
        connection.request(method, f"/w/shop{path}", body, headers or {})
        response = connection.getresponse()
        return Response(response.status, response.getheaders(), [response.read()])

    def logged(self) -> str:
        return shared_node.command("logs", "shop")

    def test_setting_that_a_package_has_read_at_build_time_fails_calls(self) -> None:
        shared_node.command("deploy", str(self.component), "--name=late", "--key-from=path:1", "--config=FLASK_DEBUG=1")
        connection = HTTPConnection(shared_node.address(), timeout=60)
        self.addCleanup(connection.close)
        connection.request("GET", "/w/late/library/says/dice")
        self.assertEqual(connection.getresponse().status, 500)
        self.assertRegex(shared_node.command("logs", "late"), r"shop\.py:\d+: this line read FLASK_DEBUG at build time")


if __name__ == "__main__":
    unittest.main()
