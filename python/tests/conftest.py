from collections.abc import Iterator

import pytest

import outlive
import outlive.testing
from outlive._checkpoint import _claim


@pytest.fixture(scope="session")
def server() -> Iterator[outlive.testing.Server]:
    with outlive.testing.server("1GiB") as server:
        yield server


@pytest.fixture
def session(server: outlive.testing.Server) -> outlive.Session:
    return server.connect()


@pytest.fixture
def name(request: pytest.FixtureRequest, session: outlive.Session) -> Iterator[str]:
    """Name of a region that the test may make."""
    name = "".join(letter if letter.isalnum() else "-" for letter in request.node.name)
    yield name
    if any(region.name == name for region in session.regions()):
        session.delete(name)


@pytest.fixture
def become(monkeypatch):
    """Lets this process act as one of several, each with its own identity and memory."""
    known = {}

    def become(process):
        monkeypatch.setattr(_claim, "_this_process", lambda _: f"checkpoints of {process}")
        monkeypatch.setattr(_claim, "_known", known.setdefault(process, {}))

    return become
