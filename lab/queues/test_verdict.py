"""Only a committed pop that a fault cut off excuses a job, and the guide has the real settings."""

# ruff: noqa: D101, D102, S101
import re
import unittest
from pathlib import Path

from journal import History
from verdict import cut_off, skipped


def popped(count: int) -> History:
    """Return a queue of the jobs a to d, of which generation 1 has popped so many."""
    history = History()
    for job in "abcd":
        history.apply(1, b"lpush", job)
    for _ in range(count):
        history.apply(1, b"rpop", "")
    return history


class Excuses(unittest.TestCase):
    def test_the_last_pop_before_a_fault_is_one(self) -> None:
        assert cut_off(popped(2), {"a": "x"}, 1, [1]) == {"b": 1}

    def test_a_job_without_a_pop_has_none(self) -> None:
        assert not cut_off(popped(1), {"a": "x"}, 3, [1])

    def test_a_pop_without_a_fault_is_none(self) -> None:
        assert not cut_off(popped(2), {"a": "x"}, 1, [2])

    def test_a_pop_is_none_if_every_connection_was_served_later(self) -> None:
        assert not cut_off(popped(3), {"b": "x", "c": "y"}, 2, [1])
        assert cut_off(popped(3), {"b": "x", "c": "x"}, 2, [1]) == {"a": 1}

    def test_a_connection_loses_one_reply_at_most(self) -> None:
        assert cut_off(popped(4), {}, 2, [1]) == {"c": 1, "d": 1}

    def test_a_job_that_was_stored_again_has_none(self) -> None:
        for command in (b"hset", b"rpush"):
            history = popped(1)
            history.apply(2, command, "a")
            assert not cut_off(history, {}, 1, [1])


class Gaps(unittest.TestCase):
    def test_each_missing_number_is_one_in_any_order(self) -> None:
        assert skipped(["12", "8", "9", "9"]) == ["10", "11"]
        assert not skipped(["0", "-1", "1"])
        assert not skipped([])


class Guide(unittest.TestCase):
    def test_it_shows_each_file_of_settings(self) -> None:
        here = Path(__file__).parent
        guide = (here / "../../docs/guides/queues.md").read_text()
        blocks = re.findall(r"```(?:python|ruby|js)\n(.*?)```", guide, re.DOTALL)
        assert set(blocks) == {file.read_text() for file in here.glob("settings/*.*")}
