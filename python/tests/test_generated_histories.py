"""A typed state behaves like one process that never stops, whatever happens to its code and region.

Each seed draws commands that may fail halfway, kills, restores, and deploys that add, rename and
drop fields. All versions of the program have one edition, as if a library had changed.
"""

import copy
import dataclasses
import random
import secrets
import subprocess
from contextlib import ExitStack
from typing import Any

import pydantic
import pytest

import outlive
from outlive import _command
from outlive.testing import _Rehearsed

NAMES = ["ann", "bob", "cy"]
HOUR = 3600


def program(style, fields, version=1):
    """Return a state whose accounts have these fields. The first one holds the balance."""
    balance = fields[0]
    defaults = {it: (lambda: secrets.token_hex(4)) if it == "token" else int for it in fields}
    if style == "model":
        declared = {
            name: (Any, pydantic.Field(default_factory=it)) for name, it in defaults.items()
        }
        account = pydantic.create_model("Account", **declared, __module__=__name__)
    else:
        declared = [
            (name, Any, dataclasses.field(default_factory=it)) for name, it in defaults.items()
        ]
        account = dataclasses.make_dataclass("Account", declared)
        account.__module__ = __name__

    @dataclasses.dataclass
    class Bank:
        VERSION = version
        accounts: dict[str, account] = dataclasses.field(default_factory=dict)

        @classmethod
        def from_previous(cls, _version, old):
            for it in old["accounts"].values():
                it[balance] = it.pop("cents")
            return old

        @outlive.command
        def open(self, name: str, opened: account, is_later: bool) -> None:
            if is_later:
                outlive.schedule(name, HOUR, self.open, name, opened, False)
            else:
                self.accounts[name] = opened

        @outlive.command
        def transfer(self, payer: str, payee: str, cents: int) -> None:
            if payer not in self.accounts:
                raise outlive.Refused(payer)
            vars(self.accounts[payer])[balance] -= cents
            outlive.emit(cents)
            vars(self.accounts[payee])[balance] += cents

        @outlive.query
        def read(self) -> dict[str, tuple[int, str | None]]:
            accounts = self.accounts.items()
            return {name: (vars(it)[balance], vars(it).get("token")) for name, it in accounts}

    Bank.account = account
    return Bank


@dataclasses.dataclass
class Alone:
    """The process that never stops. It takes new tokens and ids from the pair."""

    cents: dict[str, int] = dataclasses.field(default_factory=dict)
    tokens: dict[str, str] = dataclasses.field(default_factory=dict)
    events: list[outlive.Event] = dataclasses.field(default_factory=list)


class History:
    def __init__(self, seed, server, stack):
        self.random, self.server, self.stack = random.Random(seed), server, stack
        self.style = ["model", "dataclass"][seed % 2]
        self.alone, self.taken_back, self.members, self.name = Alone(), [], 0, "bank"
        self.state = program(self.style, ["cents", "visits"])
        self.primary, self.backup = self.join(), self.join()

    def join(self, state=None):
        self.members += 1
        options = {"size": "1MiB", "session": self.server.connect(), "suspect_after": 20}
        pair = _Rehearsed(self.name, state or self.state, address=str(self.members), **options)
        return self.stack.enter_context(pair)

    def call(self, name, *arguments):
        return self.primary.call(getattr(self.state, name), *arguments).wait()

    def open(self, name=None, *, is_later=False):
        name = name or self.random.choice(NAMES)
        self.call("open", name, self.state.account(), is_later)
        if not is_later:
            self.opened(name)

    def opened(self, name):
        self.alone.cents[name] = 0
        self.alone.tokens.pop(name, None)

    def transfer(self):
        payer, payee = self.random.choices([*NAMES, "nobody"], k=2)
        cents = self.random.randrange(99)
        if not {payer, payee} <= self.alone.cents.keys():
            with pytest.raises(outlive.ServiceError) as raised:
                self.call("transfer", payer, payee, cents)
            assert isinstance(raised.value, outlive.Refused) == (payer not in self.alone.cents)
            return
        self.call("transfer", payer, payee, cents)
        self.alone.cents[payer] -= cents
        self.alone.cents[payee] += cents
        self.alone.events.append(outlive.Event(self.primary.last_event_id().wait(), cents))

    def kill(self):
        self.primary.member._crash().wait()  # noqa: SLF001
        assert self.backup.member.serving().wait() == "primary", self.backup.member.stopped
        self.primary, self.backup = self.backup, self.join()

    def deploy(self, state):
        """A timer of the old code fires in the new one."""
        self.open("dee", is_later=True)
        self.backup.member.leave().wait()
        self.state, successor = state, self.join(state)
        self.primary.member.leave().wait()
        assert successor.member.serving().wait() == "primary", successor.member.stopped
        self.primary, self.backup = successor, self.join()
        self.primary._ledger().advance(HOUR).wait()  # noqa: SLF001
        self.opened("dee")
        self.check()
        self.kill()

    def lose_a_field(self):
        lost, fields = self.random.choice([("cents", ["money", "visits"]), ("visits", ["cents"])])
        self.stop()
        with pytest.raises(outlive.Closed, match=f'would drop .*"Account.{lost}"'):
            self.join(program(self.style, fields))
        self.primary, self.backup = self.join(), self.join()

    def restore(self):
        """Some transfers follow the copy, and are lost."""
        copied, then = f"bank-{self.members}", copy.deepcopy(self.alone)
        line = [_command.find(), "copy", self.name, copied, "--context", self.server.context]
        subprocess.run(line, check=True, capture_output=True)
        for _ in range(4):
            self.transfer()
        self.stop()
        self.taken_back += self.alone.events[len(then.events) :]
        self.name, self.alone = copied, then
        self.primary, self.backup = self.join(), self.join()

    def stop(self):
        for member in self.backup, self.primary:
            member.member.leave().wait()

    def events(self, after):
        page = self.primary._ledger().first_page(after).wait()  # noqa: SLF001
        events = self.primary._decode(page)  # noqa: SLF001
        return events and events + self.events(events[-1].id)

    def check(self):
        accounts = self.call("read")
        assert {name: it[0] for name, it in accounts.items()} == self.alone.cents
        for name, (_, token) in accounts.items():
            assert self.alone.tokens.get(name) in (None, token) or token is None
            self.alone.tokens[name] = token
        assert self.events(0) == self.alone.events
        for event in self.taken_back:
            with pytest.raises(outlive.EventsGone):
                self.events(event.id)


@pytest.mark.parametrize("seed", range(2))
def test_a_pair_behaves_like_one_process(seed):
    with outlive.testing.server() as server, ExitStack() as stack:
        history = History(seed, server, stack)
        for name in NAMES:
            history.open(name)
        for fields, version in [
            (["cents", "visits", "token"], 1),
            (["cents", "visits"], 1),
            (["balance", "token"], 2),
        ]:
            steps = [history.kill, history.lose_a_field, history.restore, history.open]
            steps += [history.transfer] * 8
            for step in history.random.sample(steps, len(steps)):
                step()
                history.check()
            history.deploy(program(history.style, fields, version))
            history.check()
        assert history.taken_back
        assert all(history.alone.tokens.values())
