"""Deploys of a service whose own file never changes: its rules are in a module that it imports."""

import contextlib
import dataclasses
import json
import os
import pickle
import re
import signal
import subprocess
import sys
import threading
import time
from collections import defaultdict

import pytest

import outlive

PROGRAM = """
import os, signal, sys
import outlive
from rules import BALLAST, COMPARES, FEE, KINDS, TELLS

class Account(outlive.Service):
    compare_replies = COMPARES
    stable_snapshots = not BALLAST  # Otherwise a large state is compared now and then.
    balance = 0

    def apply(self, request, at):
        self.balance += KINDS[request.decode()] - FEE
        return b"%d" % self.balance if TELLS else b"ok"

    def is_read_only(self, request):
        return request == b"?"

    def query(self, request, at):
        return b"%d" % self.balance

    def snapshot(self):
        return b"%d" % self.balance + b" " * BALLAST

    def restore(self, snapshot):
        self.balance = int(snapshot)

def main():
    signal.signal(signal.SIGINT, signal.default_int_handler)
    member = outlive.connect().join(sys.argv[1], Account, address=str(os.getpid()), size="1MiB")
    print(member.settled().wait())
    for line in sys.stdin:
        if line.strip() == "handle":
            print(signal.signal(signal.SIGTERM, lambda *_: os.write(1, b"handled\\n")))
        elif member.serving().wait() == "primary":
            print(member.call(line.strip().encode()).wait().decode())
        else:
            print(member.stopped)

main()
"""
RULES = {"BALLAST": 0, "COMPARES": True, "FEE": 0, "KINDS": {"pay": 10}, "TELLS": True}


@pytest.fixture
def start(server, name, tmp_path):
    def start(role, accept="", **rules):
        lines = (f"{key} = {value}\n" for key, value in (RULES | rules).items())
        (tmp_path / "rules.py").write_text("".join(lines))
        settings = {"OUTLIVE_CONTEXT": str(server.context), "OUTLIVE_ACCEPT_REPLAY": accept}
        process = subprocess.Popen(
            [sys.executable, "-Bu", tmp_path / "account.py", name],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            text=True,
            env=os.environ | settings,
        )
        processes.enter_context(process)
        processes.callback(process.terminate)
        assert process.stdout.readline().strip() == role
        return process

    (tmp_path / "account.py").write_text(PROGRAM)
    with contextlib.ExitStack() as processes:
        yield start


def ask(process, line):
    print(line, file=process.stdin, flush=True)
    return process.stdout.readline().strip()


def command(server, *words, text=True):
    words = [sys.executable, "-m", "outlive", "--context", server.context, *words]
    return subprocess.run(words, capture_output=True, text=text, check=False)


def warns(server, name, text):
    return any(text in command(server, "status", name).stdout for _ in range(200))


@pytest.mark.parametrize("how", [signal.SIGTERM, signal.SIGINT, 0])
def test_a_stop_without_a_call_of_leave_passes_the_state_on(start, how):
    old = start("primary")
    assert ask(old, "pay") == "10"
    if how:
        old.send_signal(how)
    if how != signal.SIGTERM:
        # Python notices a SIGINT that arrives just before a read only when that returns.
        old.stdin.close()
    assert old.wait(60) == -how
    assert ask(start("primary", FEE=1), "pay") == "19"


def test_the_programs_own_handler_wins(start):
    member = start("primary")
    ask(member, "handle")
    member.terminate()
    print("pay", file=member.stdin, flush=True)
    assert [member.stdout.readline().strip() for _ in range(2)] == ["handled", "10"]
    member.stdin.close()
    assert member.wait(60) == 0


@pytest.mark.parametrize("compares", [True, False])
def test_a_deploy_with_a_new_request_and_its_rollback(start, server, name, compares):
    old = start("primary", COMPARES=compares)
    assert ask(old, "pay") == "10"
    new = start("backup", COMPARES=compares, FEE=1, KINDS={"pay": 10, "bonus": 100})
    command(server, "switchover", name).check_returncode()
    assert ask(new, "bonus") == "109"
    assert warns(server, name, "replies differ")
    command(server, "switchover", name).check_returncode()
    assert ask(old, "pay") == "119"


@pytest.mark.parametrize(("tells", "why"), [(True, "replies differ"), (False, "state differs")])
def test_after_a_crash_the_old_code_is_the_remedy(start, server, name, tells, why):
    old = start("primary", TELLS=tells)
    new = start("backup", TELLS=tells, FEE=1)
    ask(old, "pay")
    assert warns(server, name, why)
    old.kill()
    assert why in ask(new, "?")
    assert warns(server, name, "NO PRIMARY")
    assert re.search(f"NO PRIMARY.*{why}", command(server, "status", name).stdout)
    old = start("primary", TELLS=tells)
    old.terminate()
    old.wait(60)
    assert ask(start("primary", TELLS=tells, FEE=1), "?") == "10"


def test_a_state_that_is_too_large_to_compare_passes_only_as_a_snapshot(start):
    rules = {"BALLAST": 2 << 20, "TELLS": False}
    old = start("primary", **rules)
    ask(old, "pay")
    old.kill()
    old.wait()
    assert "could not be compared" in ask(start("stopped", FEE=1, **rules), "?")
    old = start("primary", **rules)
    new = start("backup", FEE=1, **rules)
    old.terminate()
    assert ask(new, "?") == "10"


def test_without_the_old_code_one_replay_can_be_accepted(start):
    def pay_and_crash(member):
        balance = ask(member, "pay")
        member.kill()
        member.wait()
        return balance

    assert pay_and_crash(start("primary")) == "10"
    number = re.search(r"OUTLIVE_ACCEPT_REPLAY=(\d+)", ask(start("stopped", FEE=1), "?"))[1]
    assert pay_and_crash(start("primary", number, FEE=1)) == "18"
    start("stopped", number, FEE=2)
    assert ask(start("primary", FEE=1), "?") == "18"


class Fragile(outlive.Service):
    total = 0

    def is_read_only(self, request):
        return int(request) == 0

    def apply(self, request, at):
        self.total += int(request)
        if self.total < 0:
            raise MemoryError
        return b"%d" % self.total

    def snapshot(self):
        raise OverflowError

    def restore(self, snapshot):
        raise NotImplementedError


def test_no_callback_ends_the_pair(session, server, name):
    first = session.join(name, Fragile, address="first", size="1MiB")
    assert first.settled().wait() == "primary"
    client = first.open_session().wait()
    with pytest.raises(outlive.ServiceError, match="ValueError"):
        first.call(b"five", session=client, number=1).wait()
    assert first.call(b"5", session=client, number=2).wait() == b"5"
    assert warns(server, name, "cannot write a snapshot")
    with pytest.raises(outlive.ServiceError, match="MemoryError"):
        first.call(b"-9").wait()
    assert first.call(b"1").wait() == b"6"
    first.leave().wait()
    second = session.join(name, Fragile, address="second")
    assert second.settled().wait() == "primary"
    assert second.call(b"1", session=client, number=3).wait() == b"7"
    second.leave().wait()


class Deposits(outlive.Service):
    try_snapshots = True
    undo_exceptions = True

    def __init__(self):
        self.accounts = {7: 0}

    def apply(self, request, at):
        for account in request.split():
            self.accounts[int(account)] += 1
        return b"%d" % self.accounts[7]

    def snapshot(self):
        return json.dumps(self.accounts).encode()

    def restore(self, snapshot):
        self.accounts = json.loads(snapshot)


class Unreadable(Deposits):
    def restore(self, snapshot):
        self.accounts = json.loads(snapshot)["accounts"]


@pytest.mark.parametrize(("service", "why"), [(Deposits, "keys"), (Unreadable, "KeyError")])
def test_a_bad_snapshot_never_replaces_the_journal(session, server, name, service, why):
    for balance in (b"1", b"2"):
        member = session.join(name, service, address="only", size="1MiB")
        assert member.settled().wait() == "primary"
        with pytest.raises(outlive.ServiceError, match="KeyError"):
            member.call(b"7 8").wait()
        assert member.call(b"7").wait() == balance
        assert warns(server, name, "`restore`")
        assert why in command(server, "status", name).stdout.split("`restore`")[1]
        member.leave().wait()


class Shop(outlive.Service):
    try_snapshots = True
    fields = ("total",)

    def __init__(self, fee=0):
        self.total, self.fee, self.lock = 0, fee, threading.Lock()

    def apply(self, request, at):
        self.total += int(request) - self.fee
        return b"ok"

    def snapshot(self):
        return json.dumps({field: getattr(self, field) for field in self.fields}).encode()

    def restore(self, snapshot):
        state = json.loads(snapshot)
        vars(self).update({field: state[field] for field in self.fields if field in state})


class WithNotes(Shop):
    fields = ("total", "notes")
    notes = ""

    def apply(self, request, at):
        self.notes += request.decode()
        return super().apply(request, at)


@pytest.fixture
def join(session, name):
    def join(service, role, size="1MiB"):
        address = f"m{len(members)}"
        members.append(session.join(name, service, address=address, size=size, suspect_after=30))
        assert members[-1].settled().wait() == role, members[-1].stopped
        return members[-1]

    members = []
    yield join
    for member in reversed(members):
        member.leave().wait()


def test_a_rollback_names_what_it_drops_and_sets_the_state_aside(join, session, server, name):
    join(Shop, "primary")
    new = join(WithNotes, "backup")
    assert "dropped" not in command(server, "switchover", name).stderr
    new.call(b"5").wait()
    assert warns(server, name, 'drops the field "notes"')
    said = command(server, "switchover", name).stderr
    aside = re.search(r'dropped the field "notes".*`outlive load (\S+)`', said)[1]
    assert json.loads(command(server, "load", aside).stdout) == {"total": 5, "notes": "5"}
    new.leave().wait()
    join(Shop, "backup")
    session.delete(aside)
    assert any(command(server, "status", "--check", name).returncode == 0 for _ in range(200))


def test_without_trials_a_deploy_names_what_it_drops_and_survives_a_broken_restore(
    join, session, server, name, monkeypatch
):
    class Broken(Shop):
        def restore(self, snapshot):
            raise KeyError

    monkeypatch.setattr(Shop, "try_snapshots", None)
    old, broken = join(WithNotes, "primary"), join(Broken, "backup")
    old.call(b"5").wait()
    assert command(server, "switchover", name).returncode != 0
    assert broken.ended().wait() == "stopped"
    assert old.serving().wait() == "primary"
    join(Shop, "backup")
    said = command(server, "switchover", name).stderr
    aside = re.search(r'dropped the field "notes".*`outlive load (\S+)`', said)[1]
    assert json.loads(command(server, "load", aside).stdout) == {"total": 5, "notes": "5"}
    session.delete(aside)


def test_a_broken_restore_shows_before_the_first_handover(join, server, name, caplog):
    class NeedsNotes(WithNotes):
        def restore(self, snapshot):
            self.notes = json.loads(snapshot)["notes"]

    class ReadsOnlyTheOld(WithNotes):
        def restore(self, snapshot):
            (self.total,) = json.loads(snapshot).values()

    join(Shop, "primary").call(b"5").wait()
    assert "KeyError" in join(NeedsNotes, "stopped").stopped
    assert "KeyError" in caplog.text
    join(ReadsOnlyTheOld, "backup")
    assert warns(server, name, "own snapshot")


def test_what_a_snapshot_omits_is_named(join, server, name):
    class Forgetful(WithNotes):
        fields = ("total", "counts")
        transient = ("cache",)
        counts = None

        def apply(self, request, at):
            self.counts, self.cache = defaultdict(int), request
            return super().apply(request, at)

    join(Forgetful, "primary").call(b"5").wait()
    assert warns(server, name, "of `counts`, `notes`. Correct")


def test_a_handover_keeps_what_a_snapshot_omits(join, server, name):
    class Forgetful(WithNotes):
        fields = ("total",)

        def apply(self, request, at):
            super().apply(request, at)
            return self.notes.encode()

    old, new = join(Forgetful, "primary"), join(Forgetful, "backup")
    old.call(b"5").wait()
    command(server, "switchover", name).check_returncode()
    assert new.call(b"6").wait() == b"56"
    old.leave().wait()
    new.leave().wait()
    assert join(Forgetful, "primary").call(b"7").wait() == b"567"


class Large(WithNotes):
    fields = ("total", "ballast")
    ballast = "x" * (1 << 20)


def test_a_handover_keeps_what_a_large_snapshot_omits(join, server, name):
    class Telling(Large):
        def apply(self, request, at):
            super().apply(request, at)
            return self.notes.encode()

    old, new = join(Telling, "primary", "8MiB"), join(Telling, "backup", "8MiB")
    old.call(b"5").wait()
    command(server, "switchover", name).check_returncode()
    assert new.call(b"6").wait() == b"56"


@dataclasses.dataclass
class Order:
    number: int
    paid: int = dataclasses.field(default=0, compare=False)


def test_a_loss_is_named_although_the_objects_are_equal(join, server, name):
    class Ledger(Shop):
        def __init__(self):
            super().__init__()
            self.rows = [Order(number) for number in range(5000)]

        def apply(self, request, at):
            self.rows[-1].paid += int(request)
            return super().apply(request, at)

    join(Ledger, "primary").call(b"5").wait()
    assert warns(server, name, "of `rows`. Correct")


@pytest.fixture(params=[None, True], ids=["untried", "tried"])
def with_and_without_trials(request, monkeypatch):
    monkeypatch.setattr(Shop, "try_snapshots", request.param)


@pytest.mark.usefixtures("with_and_without_trials")
def test_a_backup_with_another_large_state_will_not_take_over(join, server, name):
    primary = join(Large, "primary", "8MiB")
    join(lambda: Large(fee=1), "backup", "8MiB")
    primary.call(b"5").wait()
    assert warns(server, name, "state differs from the primary's, so it will not take over")


@pytest.mark.usefixtures("with_and_without_trials")
def test_a_backup_with_another_setting_will_not_take_over(join, server, name, caplog):
    primary = join(Shop, "primary")
    join(lambda: Shop(fee=1), "backup")
    primary.call(b"5").wait()
    assert warns(server, name, "state differs from the primary's, so it will not take over")
    assert "diverged" in caplog.text


def test_a_service_that_has_turned_trials_off_is_only_warned(join, server, name, monkeypatch):
    monkeypatch.setattr(Shop, "try_snapshots", False)
    primary = join(Shop, "primary")
    join(lambda: Shop(fee=1), "backup")
    primary.call(b"5").wait()
    assert warns(server, name, "so a crash may change the state")


@pytest.mark.usefixtures("with_and_without_trials")
def test_a_timestamp_in_snapshots_is_no_difference(join, caplog):
    class Dated(Shop):
        def snapshot(self):
            if self.total:
                takers.add(self)
            return json.dumps({"total": self.total, "at": time.time_ns()}).encode()

        def restore(self, snapshot):
            self.total = json.loads(snapshot)["total"]

        def apply(self, request, at):
            appliers.add(self)
            return super().apply(request, at)

    takers, appliers = set(), set()
    primary, backup = join(Dated, "primary"), join(Dated, "backup")
    while len(takers & appliers) < 2:
        primary.call(b"5").wait()
    backup.leave().wait()
    assert not caplog.text


@pytest.mark.usefixtures("with_and_without_trials")
def test_state_that_instances_share_is_not_changed_twice(join):
    class Shared(Shop):
        undo_exceptions = True
        fields = ("items",)
        items = []  # noqa: RUF012

        def apply(self, request, at):
            self.items.append(int(request))
            return repr(self.items).encode()

    member = join(Shared, "primary")
    member.call(b"1").wait()
    with pytest.raises(outlive.ServiceError):
        member.call(b"one").wait()
    assert member.call(b"2").wait() == b"[1, 2]"


TOTAL = 0


def test_a_trial_costs_a_global_state_no_request(join):
    class Global(outlive.Service):
        try_snapshots = True

        def apply(self, request, at):
            globals()["TOTAL"] += 1
            return self.snapshot()

        def snapshot(self):
            return b"%d" % TOTAL

        def restore(self, snapshot):
            time.sleep(0.05)  # Requests arrive meanwhile.
            globals()["TOTAL"] = int(snapshot)

    tried, count = [0], 0
    os.register_at_fork(after_in_parent=lambda: tried.append(TOTAL))
    member = join(Global, "primary")
    while not 0 < tried[-1] < count - 500:
        count += 1
        assert int(member.call(b"").wait()) == count
    member.leave().wait()
    globals()["TOTAL"] = 0
    assert int(join(Global, "primary").call(b"").wait()) == count + 1


class Cached(Shop):
    def apply(self, request, at):
        self.last = request
        super().apply(request, at)
        return b"%d" % self.total


def test_a_cache_stops_no_service_when_the_journal_fills_up(join, server, name):
    member = join(Cached, "primary")
    for total in range(1, 200):
        assert int(member.call(b"1".ljust(10_000)).wait()) == total
    assert warns(server, name, "`transient`")
    member.leave().wait()
    assert join(Cached, "primary").call(b"1").wait() == b"200"


@pytest.mark.parametrize("declared", [(), ("last",)])
def test_a_cache_stops_no_deploy(join, server, name, declared):
    class Next(Cached):
        transient = declared

    old, new = join(Cached, "primary"), join(lambda: Next(fee=1), "backup")
    old.call(b"10").wait()
    said = command(server, "switchover", name)
    assert (said.returncode, "`last`" in said.stderr) == (0, not declared)
    assert new.call(b"10").wait() == b"19"
    old.leave().wait()
    new.leave().wait()
    assert join(Cached, "primary").call(b"10").wait() == b"29"


def test_what_only_a_handover_finds_omitted_stays_known_and_is_set_aside(join, server, name):
    old = join(Large, "primary", "8MiB")
    join(Large, "backup")
    old.call(b"5").wait()
    assert "`notes`. Correct" in command(server, "switchover", name).stderr
    old.leave().wait()
    join(lambda: Large(fee=1), "backup")
    said = command(server, "switchover", name).stderr
    aside = re.search(r"dropped the unsaved `notes`.*`outlive load (\S+)`", said)[1]
    assert pickle.loads(command(server, "load", aside, text=False).stdout) == {"notes": "5"}


def test_code_that_corrects_an_omission_can_recover_it(join, monkeypatch):
    class Corrected(WithNotes):
        def apply(self, request, at):
            super().apply(request, at)
            return self.notes.encode()

    class Forgetful(Corrected):
        fields = ("total",)

    old = join(Forgetful, "primary")
    old.call(b"5").wait()
    old.leave().wait()
    why = join(Corrected, "stopped").stopped
    monkeypatch.setenv(*re.search(r"omit.*(OUTLIVE_ACCEPT_REPLAY)=(\d+)", why).groups())
    assert join(Corrected, "primary").call(b"6").wait() == b"56"


class Hall(Shop):
    fields = ("free", "taken")

    def __init__(self, first=0):
        self.first, self.free, self.taken = first, [1, 2, 3], {}

    def apply(self, request, at):
        self.taken[request.decode()] = self.free.pop(self.first)
        return b"booked"


class PickledHall(Hall):
    def snapshot(self):
        return pickle.dumps((self.free, self.taken))

    def restore(self, snapshot):
        self.free, self.taken = pickle.loads(snapshot)


class ComparableHall(PickledHall):
    def comparable_state(self):
        return repr(sorted(self.taken.items())).encode()


@pytest.mark.parametrize(
    ("hall", "said"),
    [(Hall, "not take over"), (PickledHall, "not compared"), (ComparableHall, "not take over")],
    ids=["json", "pickle", "supplied"],
)
@pytest.mark.usefixtures("with_and_without_trials")
def test_other_seats_are_noticed_or_not_compared(join, server, name, hall, said):
    primary = join(hall, "primary")
    join(lambda: hall(first=-1), "backup")
    primary.call(b"customer").wait()
    assert warns(server, name, said)


@pytest.mark.parametrize("uses_time", [True, False])
def test_queries_commit_the_time_unless_they_ignore_it(session, name, uses_time):
    times = set()

    class Asked(Deposits):
        queries_use_time = uses_time
        try_snapshots = False

        def is_read_only(self, request):
            return True

        def query(self, request, at):
            times.add(at)
            return b""

    member = session.join(name, Asked, address="first", size="1MiB")
    assert member.settled().wait() == "primary"
    reader = session.read(name)
    while len(times) < 20:
        member.call(b"").wait()
    assert (len(reader.read_new()) >= 19) == uses_time
    member.leave().wait()
