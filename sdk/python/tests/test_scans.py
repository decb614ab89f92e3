"""Reverse scans and limits, for the state, buckets and classes."""

import tempfile
import unittest
from pathlib import Path
from unittest import mock

# isort: off
from shardloom_testing import world
from shardloom_testing_pipe import pipe

from shardloom_componentize import world_of
from shardloom_guest import state
from shardloom_guest.classes.object_state import State
from shardloom_http import Bucket, HttpError
# isort: on

KEYS = [f"m/{number:04}" for number in range(1100)]


class Scans(unittest.TestCase):
    def setUp(self):
        world.reset()

    def check_both_directions(self, rows):
        for key in ["", "m.", "m0", *KEYS]:
            rows.set(key, key)

        def keys(**options):
            return [row.text() for row in rows.scan(**options)]

        self.assertEqual(keys(prefix="m/"), KEYS)
        self.assertEqual(keys(reverse=True), ["", "m.", *KEYS, "m0"][::-1])
        self.assertEqual(keys(start="m/", end="m/0002", reverse=True), ["m/0001", "m/0000"])
        self.assertEqual(keys(start="n", end="a", reverse=True), [])
        self.assertEqual(keys(reverse=True, limit=0), [])
        with mock.patch.object(pipe, "rows", wraps=pipe.rows) as read:
            self.assertEqual(keys(prefix="m/", reverse=True, limit=20), KEYS[:-21:-1])
        read.assert_called_once_with(2, "scan-range", mock.ANY, b"m/", b"m0", 20, "true")

    def test_state(self):
        self.check_both_directions(state)

    def test_bucket(self):
        self.check_both_directions(Bucket("b"))
        self.assertEqual(next(Bucket("b").scan(reverse=True)).key, "m0")
        with self.assertRaisesRegex(HttpError, "the bucket name is 256 bytes"):
            next(Bucket("b" * 256).scan())

    def test_class_skips_reserved_rows(self):
        for key in ["!", "#", "$w/1", "$w/2", "a", "b"]:
            state.set(key, "1")
        rows = State(mock.Mock(reserved_prefix="$"))
        self.assertEqual(list(rows.keys(reverse=True)), ["b", "a", "#", "!"])
        self.assertEqual(list(rows.keys(reverse=True, limit=3)), ["b", "a", "#"])

    def test_http_world_has_ranges_only_if_needed(self):
        http = "from shardloom_http import Bucket\nIncomingHandler = "
        for source, expected in [
            (http + "1\nimport shardloom_scan", "http-proxy-placed"),
            (http + "Bucket('').keys()", "http-proxy-common"),
            (http + "Bucket('').scan()", "http-proxy-placed"),
        ]:
            with self.subTest(source), tempfile.TemporaryDirectory() as project:
                path = Path(project, "handler.py")
                path.write_text(source)
                self.assertEqual(world_of(path), expected)
