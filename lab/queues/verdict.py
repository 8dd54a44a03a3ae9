"""Tells a job that the pair lost from one that fell into a library's own window."""

from collections import Counter
from collections.abc import Collection, Mapping

from journal import History


def cut_off(
    history: History, threads: Mapping[str, str], fetchers: int, ended: Collection[int]
) -> dict[str, int]:
    """Return the jobs whose `BRPOP` a fault cut off, each with the generation of that pop.

    Such a job did not run (it is not in `threads`), and its pop is the last thing that the journal
    says about it. The primary that committed the pop was `ended` by a fault. And the pop was the
    last one of a connection: of the worker's `fetchers` connections, one got no later job from that
    primary. So a pop for no client, or a reply that a working primary dropped, is no excuse.
    """
    found = {}
    for generation in ended:
        served_later: set[str] = set()
        for job in filter(None, reversed(history.pops[generation])):
            if len(served_later) >= fetchers:
                break
            served_later.add(threads.get(job, job))
            if job not in threads and history.taken.get(job) == generation:
                found[job] = generation
    return found


def repeated(names: list[str]) -> list[str]:
    """Return the names that occur more than once."""
    return [name for name, count in Counter(names).items() if count > 1]


def skipped(names: list[str]) -> list[str]:
    """Return the numbers that are missing between the smallest and the largest of these."""
    numbers = set(map(int, names))
    whole = range(min(numbers, default=0), max(numbers, default=0))
    return [str(number) for number in whole if number not in numbers]
