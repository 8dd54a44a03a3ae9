"""The guide's web service and the box office, in Uvicorn."""

import asyncio
import http.server
import json
import os
import queue
import re
import signal
import subprocess
import sys
import threading
import time
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

import httpx
import pytest
from fastapi import BackgroundTasks, FastAPI, Response
from fastapi.testclient import TestClient

import outlive
import outlive.testing
from outlive import _command

PACKAGE = Path(__file__).parent.parent
PATIENCE = 120


def until(condition):
    end = time.monotonic() + PATIENCE
    while time.monotonic() < end:
        with suppress(httpx.TransportError):
            if condition():
                return
        time.sleep(0.05)
    pytest.fail("it does not happen")


@pytest.fixture
def site():
    with outlive.testing.server() as site:
        yield site


@pytest.fixture
def start(site, tmp_path):
    """Starts a member, and returns its process and a client once it answers."""
    processes = []

    def start(folder, module, **settings):
        socket = str(tmp_path / f"{len(processes)}.socket")
        line = [sys.executable, "-B", "-m", "uvicorn", f"{module}:app", "--app-dir", folder]
        settings |= {"ADDRESS": socket[-8:], "OUTLIVE_CONTEXT": str(site.context)}
        line += ["--uds", socket, "--no-access-log"]
        process = subprocess.Popen(line, env=os.environ | settings, stdout=subprocess.PIPE)
        processes.append(process)
        transport = httpx.HTTPTransport(uds=socket)
        client = httpx.Client(transport=transport, base_url="http://member", timeout=PATIENCE)
        until(lambda: client.get("/primary"))
        return process, client

    yield start
    for process in processes:
        process.kill()
        process.communicate()


def test_the_guides_service_hands_over_at_sigterm_while_clients_stream(start, site, tmp_path):
    guide = (PACKAGE.parent / "docs/guides/python.md").read_text()
    blocks = re.findall(r"```python\n(.*?)```", guide, re.DOTALL)
    wanted = [it for it in blocks if "class Counter(" in it or "FastAPI(" in it]
    endless = """
@app.get("/endless")
async def endless():
    async def lines():
        yield "begun\\n"
        await asyncio.Future()
    return StreamingResponse(lines())
"""
    (tmp_path / "web.py").write_text("".join(["import asyncio, outlive\n", *wanted, endless]))
    (old, first), (new, second) = start(tmp_path, "web"), start(tmp_path, "web")
    key = {"Idempotency-Key": "k"}
    assert first.post("/add/5", headers=key).json() == 5
    assert old.stdout.readline() == b"the count is 5\n"
    for refused in second.get("/primary"), second.post("/add/1"), second.get("/counts"):
        assert (refused.status_code, refused.headers["Retry-After"]) == (503, "1")

    browser = {"Accept": "text/event-stream"}
    turned_away = second.get("/counts", headers=browser)
    assert (turned_away.status_code, turned_away.text) == (200, "retry: 1000\n\n")
    assert turned_away.headers["Content-Type"] == "text/event-stream"
    assert second.post("/add/1", headers=browser).status_code == 503

    with first.stream("GET", "/counts", headers=browser) as counts, first.stream("GET", "/endless"):
        lines = counts.iter_lines()
        assert [next(lines), next(lines)] == ["id: 1", ""], "a browser can resume from the start"
        assert first.post("/add/1").json() == 6
        assert [next(lines), next(lines)] == ["id: 2", "data: 6"]
        old.send_signal(signal.SIGTERM)
        until(lambda: second.get("/primary").is_success)
        assert list(lines) == [""]
        assert old.poll() is None, "Uvicorn still waits for the other stream"
    old.wait(PATIENCE)

    assert second.post("/add/5", headers=key).json() == 5
    assert second.post("/add/6", headers=key).status_code == 422
    assert second.get("/counts", headers={"Last-Event-ID": "3"}).status_code == 410
    subprocess.run([_command.find(), "stop", "counter", "--context", site.context], check=True)
    new.wait(PATIENCE)


@pytest.mark.parametrize(
    "server",
    [
        "gunicorn --worker-class uvicorn_worker.UvicornWorker --bind unix:{socket} box_office:app",
        "uvicorn --workers 2 --uds {socket} box_office:app",
    ],
)
def test_an_operators_stop_ends_a_server_that_restarts_its_workers(site, tmp_path, server):
    socket = str(tmp_path / "socket")
    line = [sys.executable, "-B", "-m", *(it.format(socket=socket) for it in server.split())]
    settings = {"ADDRESS": "a", "OUTLIVE_CONTEXT": str(site.context), "HOME": str(tmp_path)}
    process = subprocess.Popen(line, cwd=PACKAGE / "examples", env=os.environ | settings)
    try:
        with httpx.Client(transport=httpx.HTTPTransport(uds=socket)) as client:
            until(lambda: client.get("http://member/primary"))
        subprocess.run([_command.find(), "stop", "hall", "--context", site.context], check=True)
        process.wait(PATIENCE)
    finally:
        process.terminate()
        process.wait()


def test_a_member_that_cannot_join_ends_the_server(site):
    with site.connect().open("hall", size="1MiB") as region:
        region.save(b"other data")
    line = [sys.executable, "-B", "-m", "uvicorn", "box_office:app", "--port", "0"]
    settings = os.environ | {"ADDRESS": "a", "OUTLIVE_CONTEXT": str(site.context)}
    ended = subprocess.run(
        line,
        cwd=PACKAGE / "examples",
        env=settings,
        capture_output=True,
        check=False,
        timeout=PATIENCE,
    )
    assert ended.returncode != 0
    assert b"cannot join the pair" in ended.stderr


def test_the_box_office_survives_a_kill(start):
    hooked = queue.Queue()

    class Webhook(http.server.BaseHTTPRequestHandler):
        def do_POST(self):
            for event in json.loads(self.rfile.read(int(self.headers["Content-Length"]))):
                hooked.put((event["id"], event["what"]))
            self.send_response(200)
            self.end_headers()

    def order(client, key, **body):
        return client.post("/orders", json=body, headers={"Idempotency-Key": key}).json()

    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), Webhook) as webhook:
        threading.Thread(target=webhook.serve_forever, daemon=True).start()
        url = f"http://127.0.0.1:{webhook.server_port}/"
        (old, first), (_, second) = (
            start(PACKAGE / "examples", "box_office", WEBHOOK=url) for _ in "12"
        )
        ann, bob = {"seat": 1, "customer": "ann"}, {"seat": 2, "customer": "bob", "for_ms": 500}
        order(first, "a", Hold={**ann, "for_ms": 600_000})
        assert order(first, "b", Pay=ann) == {"Paid": None}
        held = order(first, "c", Hold=bob)
        old.kill()
        until(lambda: second.get("/primary").is_success)
        assert order(second, "c", Hold=bob) == held
        seen = {}
        while 4 not in seen:
            seen.update([hooked.get(timeout=PATIENCE)])
        assert seen == {1: "held", 2: "paid", 3: "held", 4: "expired"}
        assert list(second.get("/seats").json()["Seats"]) == ["1"]
        webhook.shutdown()


@dataclass
class Nothing:
    pass


def test_the_middleware_works_in_a_test_client_and_without_a_lifespan(session, name):
    pair = outlive.Pair(name, Nothing, address="a", size="1MiB", session=session)
    fastapi = FastAPI()

    async def bare(scope, receive, send):
        assert scope["type"] == "http"

    for app in fastapi, bare:
        with TestClient(outlive.PairMiddleware(app, pair, check_path="/ready")) as client:
            assert client.get("/ready").json() == {"detail": "primary"}
        assert pair.member.role == "stopped"
    assert fastapi.state.member.role == "stopped"


def nested(place):
    """Return an application with the middleware in this place, whose pair refuses all calls."""
    pair, app, mounted = outlive.Pair("p", Nothing, address="a"), FastAPI(), FastAPI()

    async def refused():
        await pair.last_event_id()

    async def mistaken():
        raise ValueError

    def together(*calls):
        async def endpoint():
            async with asyncio.TaskGroup() as group:
                for call in calls:
                    group.create_task(call())

        return endpoint

    for it in app, mounted:
        it.get("/refused")(refused)
        it.get("/mistaken")(mistaken)
        it.get("/group")(together(refused, together(refused)))
        it.get("/mixed")(together(refused, mistaken))
    app.mount("/mounted", mounted)
    if place == "behind another":

        @app.middleware("http")
        async def passing(request, call_next):
            return await call_next(request)

    if place == "around":
        return outlive.PairMiddleware(app, pair)
    app.add_middleware(outlive.PairMiddleware, pair=pair)
    return app


@pytest.mark.parametrize("place", ["around", "inside", "behind another"])
@pytest.mark.parametrize("prefix", ["", "/mounted"])
def test_a_refusal_is_answered_with_503_wherever_the_middleware_stands(place, prefix):
    app = nested(place)
    for path in "/refused", "/group":
        assert TestClient(app).get(prefix + path).status_code == 503
    for path in "/mistaken", "/mixed":
        failed = TestClient(app, raise_server_exceptions=False).get(prefix + path)
        assert (failed.status_code, failed.text) == (500, "Internal Server Error")
        with pytest.raises((ValueError, ExceptionGroup)):
            TestClient(app).get(prefix + path)


def test_an_applications_own_500_does_not_wait_for_its_background_work():
    app, sent = FastAPI(), []
    is_sent = asyncio.Event()

    @app.get("/")
    async def failing(tasks: BackgroundTasks):
        tasks.add_task(is_sent.wait)
        return Response("own", 500)

    async def send(message):
        sent.append(message.get("status") or message["body"])
        if "body" in message:
            is_sent.set()

    scope = {"type": "http", "method": "GET", "path": "/", "headers": [], "query_string": b""}
    middleware = outlive.PairMiddleware(app, outlive.Pair("p", Nothing, address="a"))
    asyncio.run(asyncio.wait_for(middleware(scope, None, send), PATIENCE))
    assert sent == [500, b"own"]
