"""Stands in for the kubelet: runs a pod's container as a process, with its volumes in a directory."""

import http.client
import os
import re
import subprocess
import time

BINARY = os.environ["CONSIGNER_BIN"]


def wait_for(what, condition):
    """Polls until the condition yields something, and returns that."""
    deadline = time.monotonic() + 120
    while not (found := condition()):
        assert time.monotonic() < deadline, f"waited in vain for {what}"
        time.sleep(0.05)
    return found


def volume_files(volume, rendered, secrets):
    """(path, text, mode) of each file in a volume."""
    if "configMap" in volume:
        yield from ((*file, 0o644) for file in rendered.all("ConfigMap")[volume["configMap"]["name"]]["data"].items())
        return
    holder = volume.get("projected") or volume["secret"]
    mode = holder.get("defaultMode", 0o644)
    for source in holder.get("sources", [{"secret": holder}]):
        if "serviceAccountToken" in source:
            yield source["serviceAccountToken"]["path"], "a.b.c", mode
            continue
        wanted = source["secret"]
        name = wanted.get("name") or wanted["secretName"]
        if name in secrets or not wanted.get("optional"):
            items = wanted.get("items") or [{"key": key, "path": key} for key in secrets[name]]
            yield from ((item["path"], secrets[name][item["key"]], mode) for item in items)


class Pod:
    """A pod of the StatefulSet, the Job or the CronJob. Its mounts lie below `root`, and it listens on `address` only."""

    def __init__(self, rendered, kind, name, address, root, secrets):
        owner = rendered.spec(kind)
        spec = (owner["jobTemplate"]["spec"] if kind == "CronJob" else owner)["template"]["spec"]
        [self.container] = spec["containers"]
        self.address = address
        self.root = root
        self.process = None
        volumes = {volume["name"]: volume for volume in spec["volumes"]}
        claims = [claim["metadata"]["name"] for claim in rendered.spec(kind).get("volumeClaimTemplates", [])]
        claims += [name for name, volume in volumes.items() if "persistentVolumeClaim" in volume]
        for mount in self.container["volumeMounts"]:
            directory = root / mount["mountPath"].lstrip("/")
            directory.mkdir(parents=True, exist_ok=True)
            for path, text, mode in [] if mount["name"] in claims else volume_files(volumes[mount["name"]], rendered, secrets):
                file = directory / path
                file.parent.mkdir(exist_ok=True)
                file.write_text(self.localized(text))
                # A pod reads root's file through its group. A user namespace has one user, who owns the file instead.
                file.chmod(mode & ~0o070)
        fields = {"metadata.name": name, "status.podIP": address}
        self.env = {}
        for variable in self.container.get("env", []):
            text = variable.get("value") or fields[variable["valueFrom"]["fieldRef"]["fieldPath"]]
            self.env[variable["name"]] = self.localized(re.sub(r"\$\((\w+)\)", lambda used: self.env[used[1]], text))

    def localized(self, text):
        """Moves paths below the pod's root, and listeners to its address."""
        for mount in self.container["volumeMounts"]:
            text = text.replace(mount["mountPath"], f"{self.root}{mount['mountPath']}")
        return text.replace("0.0.0.0:", f"{self.address}:")

    def start(self):
        """Starts the container's command."""
        with open(self.root / "log", "w", encoding="utf-8") as log:
            command = [BINARY, *map(self.localized, self.container["args"])]
            self.process = subprocess.Popen(command, env=self.env, stdout=log, stderr=log)

    def kill(self):
        """Ends the process, if it runs."""
        self.process.kill()
        self.process.wait()

    def log(self):
        """What the process has printed."""
        return (self.root / "log").read_text()

    def get(self, port, path):
        """The status of a plain HTTP request to a named port, by the pod's address; None without an answer."""
        [number] = [found["containerPort"] for found in self.container["ports"] if found["name"] == port]
        connection = http.client.HTTPConnection(self.address, number, timeout=60)
        try:
            connection.request("GET", path)
            return connection.getresponse().status
        except ConnectionError:
            return None
        finally:
            connection.close()

    def passes(self, probe):
        """Whether the startup, liveness or readiness probe succeeds."""
        assert self.process.poll() is None, self.log()
        return self.get(**self.container[f"{probe}Probe"]["httpGet"]) == 200
