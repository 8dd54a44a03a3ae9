"""The libraries under test, and the commands that start their unmodified workers."""

import re
from pathlib import Path

from processes import Processes

HERE = Path(__file__).resolve().parent
TOOLS = HERE.parents[1] / "target/queues"

# For each job queue, the number of connections that fetch with a plain BRPOP.
QUEUES = {"sidekiq": 3, "celery": 1, "rq": 0, "bullmq": 0}
# The most jobs that each worker has fetched and not yet run.
MAX_HELD = {"sidekiq": 3, "celery": 11, "rq": 1, "bullmq": 3}
GRANTS = ["redis-py", "redlock", "django-redis", "limits"]
# The libraries whose clients record `used`.
WITH_FEATURES = ["sidekiq", "celery", "bullmq", "redis-py", "redlock"]
# The processes of both runs. A worker has the name of its library.
CLIENTS = [*QUEUES, *(f"{it}-producer" for it in QUEUES), "redlock", "grants"]

# redis-py removes the word ERR from a reply.
REFUSAL = re.compile(r"\b(ERR|WRONGTYPE|OOM|TOOLARGE) |ResponseError: (?!.*OUTCOMEUNKNOWN)")
ERROR = re.compile(r"Error|\b(error|ERR|ERROR|Traceback)\b")
# What Sidekiq and RQ log while all is well. The other clients log nothing then.
ROUTINE = re.compile(
    r" INFO: (start|done)$"
    r"|^[\d:]{8} Successfully completed "
    r"|^[\d:]{8} Worker \w+: (default: (recording\.|Job OK)|job \S+ result is kept|cleaning )"
)

CELERY = "-m celery --app celery_jobs worker --concurrency 2"
RQ = "-m rq.cli worker"


def start_with_defaults(processes: Processes, url: str) -> None:
    """Start all clients with nothing but this address. No file of `settings` is loaded."""
    variables = ["REDIS_URL", "CELERY_BROKER_URL", "CELERY_RESULT_BACKEND", "RQ_REDIS_URL"]
    processes.environment |= dict.fromkeys(variables, url) | {"PYTHONPATH": str(HERE / "clients")}
    _start(processes, CELERY, RQ)
    processes.start("counter", "node", HERE / "clients/node.js", "count")


def start_with_sentinels(processes: Processes, members: list[str]) -> None:
    """Start all clients with the guide's settings for Sentinel."""
    processes.environment |= {
        "KV_MEMBERS": ",".join(members),
        "DJANGO_SETTINGS_MODULE": "django_settings",
        "PYTHONPATH": f"{HERE / 'clients'}:{HERE / 'settings'}",
    }
    rq_options = "--config rq_settings --worker-ttl 16 --maintenance-interval 5"
    _start(processes, f"{CELERY} --without-mingle", f"{RQ} {rq_options}")
    supervise(processes)


def supervise(processes: Processes) -> None:
    """Restart the workers that can exit when they lose a connection, as they do with Redis."""
    processes.restarts.update(celery=0, rq=0)


def refusals(processes: Processes) -> list[str]:
    """Return the logged errors that no takeover explains. Libraries carry on after most of them."""
    lines = {line for name in CLIENTS for line in processes.log(name).read_text().splitlines()}
    return sorted(filter(REFUSAL.search, lines))


def _start(processes: Processes, celery: str, rq: str) -> None:
    python, ruby, clients = TOOLS / "python/bin/python", TOOLS / "ruby/ruby", HERE / "clients"
    processes.environment["NODE_PATH"] = str(TOOLS / "node/node_modules")
    # Python would otherwise keep a part of its output in a buffer.
    processes.environment["PYTHONUNBUFFERED"] = "1"
    jobs, threads = clients / "sidekiq_jobs.rb", str(QUEUES["sidekiq"])
    processes.start("sidekiq", ruby, TOOLS / "ruby/sidekiq", "-r", jobs, "-c", threads)
    processes.start("sidekiq-producer", ruby, jobs)
    processes.start("celery", python, *celery.split())
    processes.start("celery-producer", python, clients / "celery_jobs.py")
    processes.start("rq", python, *rq.split())
    processes.start("rq-producer", python, clients / "rq_jobs.py")
    processes.start("bullmq", "node", clients / "node.js", "work")
    processes.start("bullmq-producer", "node", clients / "node.js", "produce")
    processes.start("redlock", "node", clients / "node.js", "lock")
    processes.start("grants", python, clients / "grants.py")
