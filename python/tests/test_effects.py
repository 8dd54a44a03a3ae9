"""Timers and consumers that fail, and those of a copied pair, as an operator meets them."""

import asyncio
import contextlib
import json
import subprocess
from dataclasses import dataclass

import pytest

import outlive
import outlive.testing
from outlive import _command


@dataclass
class Books:
    price: int = 0
    attempts: int = 0

    @outlive.command
    def subscribe(self, seconds: float) -> None:
        outlive.schedule("renewal", seconds, self.renew)

    @outlive.command
    def renew(self) -> None:
        self.attempts += 1
        outlive.emit("charge")
        if not self.price:
            raise KeyError("gold")  # noqa: EM101

    @outlive.command
    def set_price(self, price: int) -> None:
        self.price = price

    @outlive.command
    def note(self, count: int, text: str) -> None:
        for _ in range(count):
            outlive.emit(text)

    @outlive.command
    def echo(self, text: str) -> str:
        return text

    @outlive.query
    def renewals(self) -> int:
        return self.attempts


@pytest.fixture
def site():
    with outlive.testing.server() as site:
        yield site


def member(site, name="books", **options):
    options = {"size": "4MiB", "suspect_after": 20, **options}
    return outlive.Pair(name, Books, address="a", session=site.connect(), **options)


async def command(site, *words):
    line = [_command.find(), *words, "--context", site.context]
    done = await asyncio.to_thread(subprocess.run, line, capture_output=True, text=True)
    assert done.stdout, done.stderr
    return done.stdout


async def status_with(site, name, wanted):
    while wanted not in (status := " ".join((await command(site, "status", name)).split())):
        pass
    return status


def run(test):
    asyncio.run(asyncio.wait_for(test, 120))


def test_a_timer_that_raises_is_undone_listed_and_tried_again(site):
    async def test():
        async with member(site) as books:
            events = await books.events()
            await books.call(Books.subscribe, 0)
            status = await status_with(site, "books", 'the timer "renewal" has failed')
            assert "overdue for failures last error renewal" in status
            assert status.endswith("KeyError: 'gold'")
            shown = json.loads(await command(site, "--json", "status"))
            assert shown["pairs"][0]["members"][0]["ledger"]["timers"][0]["failures"] > 0
            [timer] = await books.timers()
            assert (timer.name, timer.error) == ("renewal", "KeyError: 'gold'")
            assert timer.due_at + 1 <= timer.fires_at
            assert (await books.call(Books.renewals), await books.last_event_id()) == (0, 0)

            await books.call(Books.set_price, 900)
            assert await anext(events) == outlive.Event(1, "charge")
            assert (await books.call(Books.renewals), await books.timers()) == (1, [])

    run(test())


@pytest.mark.parametrize(
    ("acknowledges", "expected"),
    [(True, [1, 2, 3, 4, 5, 6]), (False, [1, 2, 1, 2, 3, 4, 5, 4, 5, 6])],
)
def test_a_consumer_gets_past_a_receiver_that_takes_two_events(site, acknowledges, expected):
    async def test():
        sent = asyncio.Queue()
        async with member(site) as books:
            await books.call(Books.note, 6, "mail")

            @books.consumer("mail")
            async def send(events):
                for event in events[:2]:
                    sent.put_nowait(event.id)
                    if acknowledges:
                        await books.acknowledge("mail", event.id)
                if events[2:]:
                    raise ConnectionError

            assert [await sent.get() for _ in expected] == expected

    run(test())


def test_the_status_names_a_consumer_that_delivers_nothing(site):
    async def test():
        async with member(site) as books:

            @books.consumer("bank")
            async def charge(_events):
                raise ConnectionError("wrong password")  # noqa: EM101, TRY003

            await books.call(Books.note, 5, "charge")
            status = await status_with(site, "books", "ConnectionError: wrong password")
            assert "no progress for last error bank 0 5" in status
            await books._ledger().advance(60)  # noqa: SLF001
            await status_with(site, "books", 'the consumer "bank" has handled none')

    run(test())


def test_events_that_are_handled_fit_a_default_region_that_cannot_grow():
    async def test(site):
        async with member(site, size="64MiB") as books:
            # The journal fills twice, so the state is saved.
            for _ in range(700):
                await books.call(Books.note, 1, "x" * 100_000)
            assert "cannot grow" not in await status_with(site, "books", "pair books")

    with outlive.testing.server("80MiB") as site:
        run(test(site))


def test_keys_that_fill_a_region_stay_valid_and_free_it_when_they_expire():
    async def test(site):
        async with member(site) as books:

            def call(number):
                return books.call(Books.echo, "x" * 50_000, key=str(number))

            async def fill():
                for number in range(1000):
                    await call(number)

            with pytest.raises(outlive.Full):
                await fill()
            await status_with(site, "books", "cannot grow")
            assert await call(0) == "x" * 50_000
            await books._ledger().advance(3601)  # noqa: SLF001
            while True:
                with contextlib.suppress(outlive.Full):
                    assert await call("new") == "x" * 50_000
                    break

    with outlive.testing.server("16MiB") as site:
        run(test(site))


@pytest.mark.parametrize("way", ["copy", "restore"])
def test_a_copy_fires_no_timer_and_delivers_no_event_until_it_is_activated(site, tmp_path, way):
    async def test():
        async with member(site) as books:
            await books.call(Books.set_price, 900)
            await books.call(Books.note, 1, "old")
        if way == "copy":
            await command(site, "copy", "books", "trial")
        else:
            await command(site, "backup", "books", "--to", tmp_path / "stored")
            await command(site, "restore", tmp_path / "stored", "--as", "trial")

        trial, delivered = member(site, "trial"), asyncio.Queue()

        @trial.consumer("bank")
        async def deliver(events):
            for event in events:
                delivered.put_nowait(event.data)

        # Neither the first member nor a new size ends the wait.
        for size in "8MiB", "4MiB":
            await command(site, "region", "resize", "trial", "--size", size)
            async with trial:
                await trial.call(Books.subscribe, 0)
                await status_with(site, "trial", "run `outlive activate trial`")
                assert (await trial.call(Books.renewals), delivered.qsize()) == (0, 0)
        async with trial:
            assert await command(site, "activate", "trial") == "activated trial\n"
            assert [await delivered.get() for _ in "12"] == ["old", "charge"]
        await command(site, "region", "resize", "books", "--size", "2MiB")
        for name in "trial", "books":
            assert await command(site, "activate", name) == f"{name} is active already\n"

    run(test())
