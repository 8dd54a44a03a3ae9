"""The libraries under test, and the commands that start their unmodified workers."""

import re
from pathlib import Path

from processes import Processes

HERE = Path(__file__).resolve().parent
TOOLS = HERE.parents[1] / "target/queues"

# For each job queue, the number of connections that fetch with a plain BRPOP.
QUEUES = {"sidekiq": 3, "celery": 1, "rq": 0, "bullmq": 0}
# The most jobs that each worker has fetched and not yet run.
MAX_HELD = {"sidekiq": 3, "celery": 9, "rq": 1, "bullmq": 3}
GRANTS = ["redis-py", "redlock", "django-redis", "limits"]
# The libraries whose clients record `used`.
WITH_FEATURES = ["sidekiq", "celery", "bullmq", "redis-py", "redlock"]
# redis-py removes the word ERR from a reply.
REFUSAL = re.compile(r"\b(ERR|WRONGTYPE|OOM|TOOLARGE) |ResponseError: (?!.*OUTCOMEUNKNOWN)")

CELERY = "-m celery --app celery_jobs worker --concurrency 2 --without-mingle"
RQ = "-m rq.cli worker --config rq_settings --worker-ttl 16 --maintenance-interval 5"


def start(processes: Processes, members: list[str]) -> None:
    """Start all clients. A worker's process has the name of its library."""
    python, ruby, clients = TOOLS / "python/bin/python", TOOLS / "ruby/ruby", HERE / "clients"
    processes.environment |= {
        "KV_MEMBERS": ",".join(members),
        "DJANGO_SETTINGS_MODULE": "django_settings",
        "NODE_PATH": str(TOOLS / "node/node_modules"),
        "PYTHONPATH": f"{clients}:{HERE / 'settings'}",
    }
    jobs, threads = clients / "sidekiq_jobs.rb", str(QUEUES["sidekiq"])
    processes.start("sidekiq", ruby, TOOLS / "ruby/sidekiq", "-r", jobs, "-c", threads)
    processes.start("sidekiq-producer", ruby, jobs)
    processes.start("celery", python, *CELERY.split())
    processes.start("celery-producer", python, clients / "celery_jobs.py")
    processes.start("rq", python, *RQ.split())
    processes.start("rq-producer", python, clients / "rq_jobs.py")
    processes.start("bullmq", "node", clients / "node.js", "work")
    processes.start("bullmq-producer", "node", clients / "node.js", "produce")
    processes.start("redlock", "node", clients / "node.js", "lock")
    processes.start("grants", python, clients / "grants.py")
    # These workers can exit when they lose a connection, with Redis too, and need a supervisor.
    processes.restarts.update(celery=0, rq=0)


def refusals(folder: Path) -> list[str]:
    """Return the logged errors that no takeover explains. Libraries carry on after most of them."""
    logs = [log for name in (*QUEUES, "redlock", "grants") for log in folder.glob(f"{name}*.log")]
    lines = {line for log in logs for line in log.read_text().splitlines()}
    return sorted(filter(REFUSAL.search, lines))
