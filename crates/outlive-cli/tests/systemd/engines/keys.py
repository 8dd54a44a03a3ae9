"""Writes a project with each key that the installed Compose accepts, and describes its containers.

The keys come from the schema in Compose's executable, so a new one fails the test until it has a
sample here.
"""

# ruff: noqa: S101, S603, S607

import hashlib
import json
import re
import subprocess
import sys
import tarfile
from collections.abc import Iterator
from pathlib import Path
from typing import Any

Keys = dict[str, Any]

PLAIN: Keys = {"image": "wiki", "init": True, "command": ["busybox", "sleep", "9999"]}


def hook(name: str) -> list[Keys]:
    """Return a hook that appends its name to a file."""
    return [{"command": ["busybox", "sh", "-c", f"echo {name} >> /data/hooks"]}]


# Keys that exclude each other are in different services.
SERVICES: dict[str, Keys] = {
    "main": {
        "annotations": {"shelf": "top"},
        "attach": False,
        "cap_add": ["NET_ADMIN"],
        "cap_drop": ["MKNOD"],
        "cgroup": "private",
        "cgroup_parent": "shop.slice",
        "configs": [{"source": "inline", "mode": 0o440, "uid": "7"}, "of_variable", "of_file"],
        "container_name": "the_main_one",
        "depends_on": {"first": {"condition": "service_healthy"}},
        "develop": {"watch": [{"path": "./settings", "action": "sync", "target": "/etc"}]},
        "device_cgroup_rules": ["c 1:3 mr"],
        "devices": ["/dev/null:/dev/void"],
        "dns": ["127.0.0.9"],
        "dns_opt": ["ndots:2"],
        "dns_search": ["shop.example"],
        "domainname": "shop.example",
        "env_file": ["settings"],
        "environment": {"PRICE": "$$5", "SECRET": "${PASSWORD}"},
        "expose": ["81"],
        "external_links": ["elsewhere:there"],
        "extra_hosts": ["mail:127.0.0.7"],
        "group_add": ["7"],
        "ipc": "shareable",
        "label_file": ["settings"],
        "labels": {"shelf": "top"},
        "links": ["first:earlier"],
        "logging": {"driver": "local", "options": {"max-size": "1m"}},
        "networks": {
            "front": {"ipv4_address": "10.99.0.9", "aliases": ["door"], "priority": 2},
            "back": {"mac_address": "02:00:00:00:99:01", "link_local_ips": ["169.254.9.9"]},
        },
        "oom_score_adj": 100,
        "platform": "linux",
        "ports": ["8080:80", "127.0.0.1:8081:81/udp"],
        "post_start": hook("post_start"),
        "pre_start": [{**hook("pre_start")[0], "image": "redis"}],
        "pre_stop": hook("pre_stop"),
        "pull_policy": "never",
        "pull_refresh_after": "1h",
        "restart": "unless-stopped",
        "runtime": "runc",
        "secrets": ["password", "of_file"],
        "security_opt": ["no-new-privileges"],
        "shm_size": "8m",
        "stdin_open": True,
        "stop_grace_period": "7s",
        "stop_signal": "SIGINT",
        "sysctls": {"net.core.somaxconn": "99"},
        "tmpfs": ["/scratch:size=1m"],
        "tty": True,
        "ulimits": {"nofile": {"soft": 100, "hard": 200}},
        "volumes": ["data:/data", "./own:/own", "/anonymous", "./settings:/settings:ro"],
        "working_dir": "/data",
    },
    "first": {
        "build": {"context": "."},
        "entrypoint": ["busybox", "env"],
        "healthcheck": {"test": ["CMD", "busybox", "true"], "interval": "1s"},
        "hostname": "given",
        "mac_address": "02:00:00:00:99:02",
        "read_only": True,
        "user": "7:7",
    },
    "beside": {"network_mode": "service:main", "pid": "service:main", "volumes_from": ["main"]},
    "of_host": {"network_mode": "host", "privileged": True, "userns_mode": "host", "uts": "host"},
    "several": {"scale": 2, "deploy": {"replicas": 2, "labels": {"a": "b"}}, "profiles": ["more"]},
    "derived": {"extends": {"service": "several"}, "use_api_socket": True},
    "limited": {},
}
# The service `limited` gets those that this machine's engine can start.
LIMITS: Keys = {
    "blkio_config": {"weight": 300},
    "cpu_count": 1,
    "cpu_percent": 50,
    "cpu_period": 100000,
    "cpu_quota": 90000,
    "cpu_rt_period": 1000000,
    "cpu_rt_runtime": 1000,
    "cpu_shares": 512,
    "cpus": 1,
    "cpuset": "0",
    "credential_spec": {"file": "none.json"},
    "gpus": [{"count": 1}],
    "isolation": "default",
    "mem_limit": "64m",
    "mem_reservation": "32m",
    "mem_swappiness": 10,
    "memswap_limit": "128m",
    "oom_kill_disable": True,
    "pids_limit": 99,
    "storage_opt": {"size": "1G"},
}
REFUSED = {"models", "provider"}
TOP = {
    "configs": {
        "inline": {"content": "strict ${PASSWORD}"},
        "of_variable": {"environment": "PASSWORD"},
        "of_file": {"file": "settings"},
    },
    "networks": {"front": {"ipam": {"config": [{"subnet": "10.99.0.0/24"}]}}, "back": {}},
    "secrets": {"password": {"environment": "PASSWORD"}, "of_file": {"file": "settings"}},
    "volumes": {"data": {}},
}
# These differ between any two containers that Compose creates from one file, or two starts of one.
OWN = re.compile(
    r"\.(Created|ExecIDs|State\.(Pid|StartedAt|FinishedAt|Health\.Log)|GraphDriver"
    r"|NetworkSettings\.(SandboxKey|Networks\.\w+_(default|back)\.(IPAddress|Gateway)))\b"
)
ID = re.compile(r"[0-9a-f]{64}")


def docker(*words: str) -> str:
    """Return the output of a command."""
    return subprocess.run(["docker", *words], check=True, capture_output=True, text=True).stdout


def accepted_keys() -> set[str]:
    """Return the keys of a service in the schema of the installed Compose."""
    plugins = json.loads(docker("info", "--format", "{{json .ClientInfo.Plugins}}"))
    program = Path(next(it["Path"] for it in plugins if it["Name"] == "compose")).read_bytes()
    start = program.rindex(b"{", 0, program.index(b'id": "compose_spec.json"'))
    text = program[start : start + 1_000_000].decode(errors="replace")
    schema, _ = json.JSONDecoder().raw_decode(text)
    return set(schema.get("$defs", schema.get("definitions"))["service"]["properties"])


def starts(keys: Keys) -> bool:
    """Return whether a container with these keys runs here."""
    project = json.dumps({"services": {"trial": {**PLAIN, "network_mode": "none", **keys}}})
    compose = ["docker", "compose", "--project-name=trial", "--file=-", "run", "--rm", "-T"]
    run = [*compose, "trial", "busybox", "true"]
    return (
        subprocess.run(run, input=project, text=True, capture_output=True, check=False).returncode
        == 0
    )


def write() -> None:
    """Write the project into the current folder."""
    accepted = accepted_keys()
    missing = accepted.difference(PLAIN, LIMITS, REFUSED, *SERVICES.values())
    assert accepted >= PLAIN.keys()
    assert not missing, f"these keys have no sample: {missing}"
    limited = SERVICES["limited"]
    for key, value in LIMITS.items():
        if key in accepted and starts({**limited, key: value}):
            limited[key] = value
    print("SKIPPED: this engine or Compose cannot start", *sorted(LIMITS.keys() - limited.keys()))
    services = {
        name: {**PLAIN, **{key: value for key, value in keys.items() if key in accepted}}
        for name, keys in SERVICES.items()
    }
    Path("compose.yaml").write_text(json.dumps({"services": services, **TOP}, indent=1))


def lines(path: str, value: object) -> Iterator[str]:
    """Yield a line for each value in a description."""
    if isinstance(value, dict):
        for key, inner in value.items():
            yield from lines(f"{path}.{key}", inner)
    elif isinstance(value, list):
        # Compose and Docker give some lists another order each time.
        for number, inner in enumerate(value):
            ordered = path.endswith((".Args", ".Cmd", ".Entrypoint", ".Test"))
            yield f"{path}[{number if ordered else ''}] {json.dumps(inner, sort_keys=True)}"
    else:
        yield f"{path} {json.dumps(value)}"


def files(name: str) -> Iterator[str]:
    """Yield a line for each file of a container."""
    export = subprocess.Popen(["docker", "export", name], stdout=subprocess.PIPE)
    with export, tarfile.open(fileobj=export.stdout, mode="r|") as archive:
        for it in archive:
            file = archive.extractfile(it) if it.isfile() else None
            digest = file and hashlib.sha256(file.read()).hexdigest()[:9]
            yield f"{name}:/{it.name} {it.mode:o} {it.uid}:{it.gid} {digest}"


def describe() -> None:
    """Print what the engine says about all containers, and their files."""
    for container in json.loads(docker("inspect", *docker("ps", "--all", "--quiet").split())):
        name = container["Name"][1:]
        for network in container["NetworkSettings"]["Networks"].values():
            # Docker adds the container's id to its names, and makes most addresses up.
            for names in ("Aliases", "DNSNames"):
                ids = {container["Id"][:12], container["Config"]["Hostname"]}
                network[names] = sorted(set(network[names] or []) - ids)
            if not network["MacAddress"].startswith("02:00:00:00:99"):
                del network["MacAddress"]
        if container["HostConfig"]["UTSMode"] == "host":
            del container["Config"]["Hostname"]
        # Compose marks a container that has replaced another, and names its inherited volumes.
        container["Config"]["Labels"].pop("com.docker.compose.replace", None)
        for mount in container["HostConfig"].get("Mounts", []):
            if mount["Target"] == "/anonymous":
                mount.update(Source=None, VolumeOptions=None)
        for line in [*lines(name, container), *files(name)]:
            if not OWN.search(line.split()[0]):
                print(ID.sub("ID", line))


{"write": write, "describe": describe}[sys.argv[1]]()
