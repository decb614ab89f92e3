"""Tests the leaderboard without a cluster: `PYTHONPATH=../../sdk/python python3 -m unittest`."""

import unittest

from shardloom_testing import Refused, world

# isort: split
from leaderboard import Entry, Leaderboard


class LeaderboardTest(unittest.TestCase):
    def setUp(self):
        world.reset()
        self.board = world.object(Leaderboard, "monday")

    def test_only_the_best_score_counts(self):
        self.assertEqual([self.board.submit("ada", score) for score in [5, 3, 300]], [5, 5, 300])
        self.assertEqual(self.board.top(), [Entry(1, "ada", 300)])

    def test_equal_scores_share_a_rank(self):
        for player, score in {
            "eve": 1,
            "bob": 100,
            "ada": 100,
            "dan": 99,
            "zoë": 2**53 - 1,
            "nil": 0,
        }.items():
            self.board.submit(player, score)
        top = self.board.top()
        ranks = [(1, "zoë"), (2, "ada"), (2, "bob"), (4, "dan"), (5, "eve"), (6, "nil")]
        self.assertEqual([(entry.rank, entry.player) for entry in top], ranks)
        self.assertEqual([self.board.rank(entry.player) for entry in top], top)

    def test_board_with_several_pages_of_rows(self):
        for score in range(1100):
            self.board.submit(f"p{score}", score)
        self.assertEqual(len(self.board.top()), 10)
        self.assertEqual([entry.score for entry in self.board.top(3)], [1099, 1098, 1097])
        self.assertEqual(self.board.rank("p0").rank, 1100)

    def test_boards_are_separate(self):
        self.board.submit("ada", 1)
        self.assertEqual(world.object(Leaderboard, "tuesday").top(), [])

    def test_remove_leaves_no_rows(self):
        self.board.submit("ada", 1)
        self.board.remove("ada")
        self.assertEqual(world.rows, {})
        with self.assertRaisesRegex(Refused, "^not-found"):
            self.board.remove("ada")

    def test_invalid_arguments(self):
        for arguments in [("ada",), ("ada", True), ("ada", -1), ("ada", 2**53), ("", 1), ("\ud800", 1)]:
            with self.subTest(arguments), self.assertRaisesRegex(Refused, "^invalid"):
                self.board.submit(*arguments)
        for count in [0, 101]:
            with self.assertRaisesRegex(Refused, "^invalid"):
                self.board.top(count)
