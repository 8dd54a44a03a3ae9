"""How redis-py finds the primary."""

import os

# List each member twice: redis-py can drop an entry when two threads look for the primary.
MEMBERS = os.environ["KV_MEMBERS"].split(",") * 2
SENTINELS = [(host, int(port)) for host, port in (it.split(":") for it in MEMBERS)]
# If a member does not answer, ask the other one instead of trying again.
SENTINEL_KWARGS = {"socket_timeout": 1, "socket_connect_timeout": 1, "retry": None}
TIMEOUTS = {"socket_timeout": 5, "socket_connect_timeout": 5}
