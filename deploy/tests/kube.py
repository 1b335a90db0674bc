"""Talks to the Kubernetes cluster that KUBECONFIG names, in the namespace for which the chart's tests render."""

import contextlib
import json
import os
import re
import socket
import subprocess
import time
from collections.abc import Callable, Iterator
from typing import Any

NAMESPACE = "staking"
# Named explicitly, so that the tests never run on somebody's default cluster.
KUBECTL = ["kubectl", "--kubeconfig", os.environ["KUBECONFIG"], "--namespace", NAMESPACE]
# Generous, because the machine may be busy.
DEADLINE_S = 480

Object = dict[str, Any]


def wait_for[T](what: str, condition: Callable[[], T | None]) -> T:
    """Polls until the condition yields something, and returns that."""
    deadline = time.monotonic() + DEADLINE_S
    while not (found := condition()):
        assert time.monotonic() < deadline, f"waited in vain for {what}"
        time.sleep(1)
    return found


def attempt(command: list[str], text: str = "", env: dict[str, str] | None = None) -> subprocess.CompletedProcess[str]:
    return subprocess.run(command, input=text, env=env, capture_output=True, text=True, timeout=DEADLINE_S, check=False)


def run(command: list[str], text: str = "") -> str:
    """What a command prints, which must succeed."""
    done = attempt(command, text)
    assert done.returncode == 0, f"{' '.join(command)}: {done.stdout}{done.stderr}"
    return done.stdout


def kubectl(*arguments: str, text: str = "") -> str:
    return run([*KUBECTL, *arguments], text)


def apply(*objects: Object) -> None:
    kubectl("apply", "--filename", "-", text=json.dumps({"apiVersion": "v1", "kind": "List", "items": objects}))


def get(name: str) -> Object:
    """The object KIND/NAME, or an empty one if there is none."""
    found: Object = json.loads(kubectl("get", name, "--ignore-not-found", "--output", "json") or "{}")
    return found


def make(kind: str, name: str, **fields: Any) -> Object:
    """An object of the core API."""
    return {"apiVersion": "v1", "kind": kind, "metadata": {"name": name}, **fields}


def container(pod: str) -> Object:
    """The status of a pod's only container, or an empty one before it has any."""
    statuses: list[Object] = get(f"pod/{pod}").get("status", {}).get("containerStatuses", [{}])
    return statuses[0]


@contextlib.contextmanager
def forwarded(pod: str, port: int) -> Iterator[int]:
    """A port on loopback that leads to the port of a pod."""
    with subprocess.Popen([*KUBECTL, "port-forward", f"pod/{pod}", f":{port}"], stdout=subprocess.PIPE, text=True) as process:
        try:
            assert process.stdout
            local = re.search(r":(\d+) ->", process.stdout.readline())
            assert local, f"no port is forwarded to {pod}"
            yield int(local[1])
        finally:
            process.kill()


@contextlib.contextmanager
def connection_from(pod: str, host: str, port: int) -> Iterator[socket.socket]:
    """A connection that BusyBox makes in a pod, so that it uses the cluster's DNS, Services and NetworkPolicies."""
    ours, theirs = socket.socketpair()
    command = [*KUBECTL, "exec", "--stdin", pod, "--", "busybox", "nc", host, str(port)]
    with ours, subprocess.Popen(command, stdin=theirs.fileno(), stdout=theirs.fileno()) as process:
        theirs.close()
        ours.settimeout(60)
        try:
            yield ours
        finally:
            process.kill()


def report() -> str:
    """The namespace's pods, their events and the ends of their logs."""
    commands = [["get", "pods,jobs,pvc", "--output", "wide"], ["get", "events", "--sort-by", ".lastTimestamp"]]
    commands += [["logs", pod, "--prefix", "--tail", "40"] for pod in kubectl("get", "pods", "--output", "name").split()]
    said = (attempt([*KUBECTL, *command]) for command in commands)
    return "\n".join(done.stdout + done.stderr for done in said)
