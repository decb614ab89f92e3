"""A leaderboard. Each key is one board.

Each player has two rows. `player/NAME` holds the best score. `rank/POSITION/NAME` sorts by that score, so
reading those rows in key order gives the ranking.
"""

from dataclasses import dataclass

from shardloom_guest import Durable, Invalid, NotFound, call, query

#: The largest integer that a JavaScript client reads exactly.
SCORE_MAX = 2**53 - 1
#: Entries that `top` can return, and characters in a player's name. Both keep replies small.
COUNT_MAX = 100
NAME_CHARS_MAX = 64


@dataclass
class Entry:
    rank: int
    player: str
    score: int


class Leaderboard(Durable):
    @call
    def submit(self, player: str, score: int) -> int:
        """Returns the player's best score."""
        if not 0 <= score <= SCORE_MAX:
            raise Invalid(f"score must be between 0 and {SCORE_MAX}")
        best = self.state.get(player_key(player), type=int)
        if best is not None:
            if best >= score:
                return best
            self.remove(player)
        self.state.set(player_key(player), score)
        self.state.set(rank_prefix(score) + player, [player, score])
        return score

    @call
    def remove(self, player: str) -> None:
        self.state.delete(rank_prefix(self.score(player)) + player)
        self.state.delete(player_key(player))

    @query
    def top(self, count: int = 10) -> list[Entry]:
        """Players with the same score share a rank, and are listed by name."""
        if not 1 <= count <= COUNT_MAX:
            raise Invalid(f"count must be between 1 and {COUNT_MAX}")
        entries: list[Entry] = []
        for _, (player, score) in self.state.items("rank/", limit=count):
            is_tie = entries and entries[-1].score == score
            entries.append(Entry(entries[-1].rank if is_tie else len(entries) + 1, player, score))
        return entries

    @query
    def rank(self, player: str) -> Entry:
        score = self.score(player)
        better = sum(1 for _ in self.state.keys("rank/", end=rank_prefix(score)))
        return Entry(better + 1, player, score)

    def score(self, player: str) -> int:
        score = self.state.get(player_key(player), type=int)
        if score is None:
            raise NotFound(f"{player} has no score on this board")
        return score


def player_key(player: str) -> str:
    if not 1 <= len(player) <= NAME_CHARS_MAX:
        raise Invalid(f"a player's name must have 1 to {NAME_CHARS_MAX} characters")
    return f"player/{player}"


def rank_prefix(score: int) -> str:
    """Higher scores sort first."""
    return f"rank/{SCORE_MAX - score:016}/"
