"""The chart on real Kubernetes, under the restricted Pod Security profile. `.ci/check-kubernetes` runs these tests.

The cluster needs the image, a default storage class, and no namespace `staking`. It needs no cert-manager: the tests issue
the certificates that the chart would ask it for. They need the git history, and port 9000 of this machine.
"""

import contextlib
import copy
import http.client
import json
import os
import re
import signal
import ssl
import subprocess
import sys
import tempfile
import time
import unittest
from datetime import datetime
from pathlib import Path

import yaml
from certificates import CA, issue, issue_missing
from chart import (
    BACKUP,
    CHART,
    DEPLOY,
    NAME,
    OWN_SECRETS,
    REQUIRED,
    VARIANTS,
    Rendered,
    variants,
)
from kube import (
    DEADLINE_S,
    NAMESPACE,
    apply,
    attempt,
    connection_from,
    container,
    forwarded,
    get,
    kubectl,
    make,
    report,
    run,
    wait_for,
)

BINARY = os.environ["CONSIGNER_BIN"]
SERVICE = f"{NAME}.{NAMESPACE}.svc"
PODS = [f"{NAME}-{ordinal}" for ordinal in range(3)]
ISSUED = {"peers": [f"{NAME}-peer-{ordinal}" for ordinal in range(3)], "api": f"{NAME}-api", "admin": f"{NAME}-admin-admin"}
USER = {"runAsUser": 10001, "runAsGroup": 10001, "fsGroup": 10001}

# A chain whose clock is now, with epochs so short that the floor of a new key soon ends.
NETWORK = "PRESET_BASE: minimal\nGENESIS_FORK_VERSION: 0x00000001\nSECONDS_PER_SLOT: 2\n"
SLOTS_PER_EPOCH = 8
EPOCH_SECONDS = 2 * SLOTS_PER_EPOCH
GENESIS_TIME = int(time.time()) - 3600
GENESIS_ROOT = "0x" + "42" * 32

VALUES = {
    "network": "",
    "networkFile": NETWORK,
    # A long lease keeps the leader through the pauses of a busy machine.
    "config": {"genesis-validators-root": GENESIS_ROOT, "genesis-time": GENESIS_TIME, "raft": {"lease": "3s"}},
    "image": {"pullPolicy": "Never"},
    # So that one host is enough.
    "spread": {"hosts": "preferred"},
    "resources": {"requests": {"cpu": "10m"}},
}

# The last commit of each release.
RELEASES = {"0.1.0": "babbffb0", "0.2.0": "fe570577", "0.3.0": "45e3510c", "0.4.0": "57e19009", "0.5.0": "7d072261"}


def current_epoch():
    return int(time.time() - GENESIS_TIME) // EPOCH_SECONDS


def claim(name, **spec):
    spec |= {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}
    return make("PersistentVolumeClaim", name, spec=spec)


def toolbox(*arguments):
    return kubectl("exec", "toolbox", "--", "busybox", *arguments)


def start_toolbox():
    """Starts the pod from which clients call. It also shows the backups' volume, as the chart's image has no shell."""
    busybox = {"name": "busybox", "image": "busybox:stable", "command": ["busybox", "sleep", "86400"]}
    busybox["securityContext"] = {"allowPrivilegeEscalation": False, "capabilities": {"drop": ["ALL"]}}
    busybox["volumeMounts"] = [{"name": "backups", "mountPath": "/backups"}]
    spec = {"containers": [busybox], "terminationGracePeriodSeconds": 1}
    spec["securityContext"] = USER | {"runAsNonRoot": True, "seccompProfile": {"type": "RuntimeDefault"}}
    spec["volumes"] = [{"name": "backups", "persistentVolumeClaim": {"claimName": BACKUP["claim"]}}]
    apply(claim(BACKUP["claim"]), make("Pod", "toolbox", spec=spec))
    await_all("ready", ["toolbox"])


def await_all(state, pods):
    """Waits until the kubelet calls each pod's container `started` or `ready`, as its probes decide."""
    wait_for(f"{pods} to be {state}", lambda: all(container(pod).get(state) for pod in pods))


def await_success(job):
    def has_succeeded():
        status = get(f"job/{job}")["status"]
        assert not status.get("failed"), f"a pod of the Job {job} has failed"
        return status.get("succeeded")

    wait_for(f"the Job {job}", has_succeeded)


def exchange(connection, host, port, path, body=None):
    """Status and text of the answer to one request."""
    client = http.client.HTTPConnection(host, port)
    client.sock = connection
    client.request("POST" if body else "GET", path, body and json.dumps(body))
    with client.getresponse() as answer:
        return answer.status, answer.read().decode()


def scrape(pod, path):
    """Asks the metrics listener by the pod's address, as Prometheus and the kubelet do."""
    address = get(f"pod/{pod}")["status"]["podIP"]
    with connection_from("toolbox", address, 9002) as connection:
        return exchange(connection, address, 9002, path)


def probe(pod, kind):
    """The status with which a pod answers one of its probes."""
    [spec] = get(f"pod/{pod}")["spec"]["containers"]
    request = spec[f"{kind}Probe"]["httpGet"]
    assert {"name": request["port"], "containerPort": 9002, "protocol": "TCP"} in spec["ports"], request
    return scrape(pod, request["path"])[0]


def config_check_pod(rendered, ordinal, image):
    """A pod of the StatefulSet that checks its configuration instead of running, on any host and with an empty volume."""
    spec = copy.deepcopy(rendered.spec("StatefulSet")["template"]["spec"])
    for placement in ("affinity", "topologySpreadConstraints", "nodeSelector", "imagePullSecrets"):
        spec.pop(placement, None)
    spec["restartPolicy"] = "Never"
    spec["volumes"].append({"name": "data", "emptyDir": {}})
    # One variant leaves the user to the platform.
    spec["securityContext"] = USER | spec["securityContext"]

    [node] = spec["containers"]
    for unused in ("startupProbe", "livenessProbe", "readinessProbe", "resources"):
        del node[unused]
    node |= {"image": image, "imagePullPolicy": "Never"}
    node["args"] = ["config", "check", "--json", "--config", "$(CONSIGNER_CONFIG)"]
    return make("Pod", f"{NAME}-{ordinal}", spec=spec)


class InNamespace(unittest.TestCase):
    def setUp(self):
        self.scratch = Path(self.enterContext(tempfile.TemporaryDirectory()))
        self.secrets = {"sealing": {"sealing.key": "5a" * 16 + "c3" * 16}, "house": issue(CA), "vault": issue(CA)}
        self.secrets["backup"] = {"passphrase": "a passphrase of this test"}

        # This fails if the namespace exists, so the tests delete only what they have made.
        kubectl("create", "namespace", NAMESPACE)
        self.addCleanup(kubectl, "delete", "namespace", NAMESPACE)
        # The cluster's state is gone by the time that unittest prints a failure.
        self.has_passed = False
        self.addCleanup(lambda: self.has_passed or print(report(), file=sys.stderr))
        kubectl("label", "namespace", NAMESPACE, "pod-security.kubernetes.io/enforce=restricted")
        wait_for("the default service account", lambda: get("serviceaccount/default"))


class Chart(InNamespace):
    def apply_secrets(self):
        apply(*(make("Secret", name, stringData=files) for name, files in self.secrets.items()))

    def helm(self, action, values, chart=CHART):
        """Installs or upgrades the release, with the certificates that cert-manager would issue for these values."""
        values = REQUIRED | VALUES | values
        if chart == CHART and action == "install":
            values["bootstrap"] = {"feeRecipients": ["any"]} | values.get("bootstrap", {})
        issue_missing(Rendered(values), self.secrets)
        self.apply_secrets()
        values["tls"] = {"source": "secrets", "secrets": ISSUED | {"peers": ISSUED["peers"][: values.get("replicas", 3)]}}
        run(["helm", action, "signer", str(chart), "--namespace", NAMESPACE, "--values", "-"], json.dumps(values))

    def file(self, name, text):
        file = self.scratch / name
        file.write_text(text)
        file.chmod(0o600)
        return str(file)

    def credentials(self, secret):
        """The files for a caller: the nodes' CA, its certificate, its key."""
        files = [self.file(f"{secret}-{key}", self.secrets[secret][key]) for key in ("tls.crt", "tls.key")]
        return [self.file("ca.pem", self.secrets[ISSUED["api"]]["ca.crt"]), *files]

    def administrate(self, *arguments):
        """Runs a command as the chart's notes describe."""
        env = dict(zip(("CONSIGNER_CA", "CONSIGNER_CERT", "CONSIGNER_KEY"), self.credentials(ISSUED["admin"]), strict=True))

        def try_once():
            with forwarded(PODS[0], 9000) as port:
                done = attempt([BINARY, *arguments], env=env | {"CONSIGNER_ENDPOINT": f"https://localhost:{port}"})
            return None if done.returncode and "answered 503" in done.stderr else done

        done = wait_for("a quorum", try_once)
        self.assertEqual(done.returncode, 0, done.stdout + done.stderr)
        return done.stdout

    def ask(self, path, body=None):
        """Status and text of a validator client's request to the Service, which is repeated while no node serves it."""
        ca, cert, key = self.credentials(f"{NAME}-client-validator")
        context = ssl.create_default_context(cafile=ca)
        context.load_cert_chain(cert, key)

        def try_once():
            try:
                with (
                    connection_from("toolbox", SERVICE, 9000) as plain,
                    context.wrap_socket(plain, server_hostname=SERVICE) as connection,
                ):
                    answer = exchange(connection, SERVICE, 9000, path, body)
            except (ConnectionError, TimeoutError, ssl.SSLEOFError):
                return None
            return answer[0] != 503 and answer

        return wait_for("the Service", try_once)

    def sign(self, kind, **message):
        key = wait_for("the key", lambda: re.search(r"0x\w{96}", self.ask("/api/v1/eth2/publicKeys")[1]))[0]
        fork = {"previous_version": "0x00000001", "current_version": "0x00000001", "epoch": "0"}
        body = {"type": kind, "fork_info": {"fork": fork, "genesis_validators_root": GENESIS_ROOT}} | message
        return self.ask(f"/api/v1/eth2/sign/{key}", body)

    def vote(self, epoch, head):
        root = "0x" + head * 64
        attestation = {"slot": str(epoch * SLOTS_PER_EPOCH), "index": "0", "beacon_block_root": root}
        attestation |= {"source": {"epoch": str(epoch - 1), "root": root}, "target": {"epoch": str(epoch), "root": root}}
        return self.sign("ATTESTATION", attestation=attestation)

    def test_every_configuration_passes_config_check(self):
        [default] = Rendered({}).spec("StatefulSet")["template"]["spec"]["containers"]
        issue_missing(Rendered({}), self.secrets)
        own = OWN_SECRETS["secrets"]
        names = [*zip(own["peers"], ISSUED["peers"]), (own["api"], ISSUED["api"]), (own["admin"], ISSUED["admin"])]
        self.secrets |= {name: self.secrets[issued] for name, issued in names}

        for name, rendered in variants():
            # Names and issuer differ between the variants.
            del self.secrets[ISSUED["api"]]
            issue_missing(rendered if rendered.all("Certificate") else Rendered({}), self.secrets)
            self.apply_secrets()
            replicas = rendered.spec("StatefulSet")["replicas"]
            pods = [config_check_pod(rendered, ordinal, default["image"]) for ordinal in range(replicas)]
            apply(rendered.all("ConfigMap")[NAME], *rendered.all("ServiceAccount").values(), *pods)

            for pod in (pod["metadata"]["name"] for pod in pods):
                ended = wait_for(f"the end of {pod}", lambda pod=pod: container(pod).get("state", {}).get("terminated"))
                said = kubectl("logs", pod)
                self.assertEqual(ended["exitCode"], 0, f"{name}, {pod}: {said}")
                self.assertNotIn("/etc/consigner", json.dumps(json.loads(said)["warnings"]), f"{name}, {pod}")
            kubectl("delete", "pods", "--all")
        self.has_passed = True

    def test_the_job_reaches_a_separate_admin_listener(self):
        self.helm("install", {"replicas": 1, "listeners": VARIANTS["everything"]["listeners"]})
        await_all("started", PODS[:1])
        await_success(f"{NAME}-init")
        await_all("ready", PODS[:1])
        self.has_passed = True

    def test_an_upgrade_keeps_the_settings_of_each_release(self):
        [node] = Rendered({}).spec("StatefulSet")["template"]["spec"]["containers"]
        repository, tag = node["image"].split(":")
        values = {"replicas": 1, "image": VALUES["image"] | {"repository": repository, "tag": tag}}

        def settings():
            return yaml.safe_load(get(f"configmap/{NAME}")["data"][f"{PODS[0]}.yaml"])

        def upgrade(more):
            self.helm("upgrade", values | more)
            kubectl("rollout", "status", f"statefulset/{NAME}")
            return settings()

        for release, commit in RELEASES.items():
            run(["git", "-C", str(DEPLOY.parent), "archive", "--output", str(self.scratch / "source.tar"), commit])
            (self.scratch / release).mkdir()
            run(["tar", "-xf", str(self.scratch / "source.tar"), "-C", str(self.scratch / release)])
            self.helm("install", values, self.scratch / release / "deploy/helm/consigner")
            await_all("ready", PODS[:1])
            before = settings()
            has_keyholder = "keyholder" in before["keys"]
            self.assertEqual(has_keyholder, release != "0.1.0")

            self.assertEqual(upgrade({}), before, release)
            self.assertEqual(upgrade({}), before, f"{release}, a second upgrade")
            self.assertEqual("keyholder" in upgrade({"keyholder": not has_keyholder})["keys"], not has_keyholder, release)

            run(["helm", "uninstall", "signer", "--namespace", NAMESPACE])
            kubectl("delete", "pods,pvc", "--all")
        self.has_passed = True

    def test_a_cluster_forms_signs_and_replaces_a_lost_volume(self):
        # The test starts the backup itself.
        values = {"backup": BACKUP | {"schedule": "0 0 29 2 *"}, "listeners": {"metrics": {"from": [{"podSelector": {}}]}}}
        start_toolbox()
        self.form_with_a_late_pod(values)
        self.expect_production_mode()

        epoch, signed = self.import_and_vote()
        self.expect_history(epoch, signed)
        self.assertEqual(self.vote(current_epoch() + 1000, "1")[0], 412, "the ceiling")
        self.assertEqual(self.ask("/admin/v1/cluster/status")[0], 403)
        self.assertEqual(self.sign("VOLUNTARY_EXIT", voluntary_exit={"epoch": "100", "validator_index": "1"})[0], 403)
        self.back_up()

        kubectl("delete", "pod", PODS[1])
        await_all("ready", PODS)

        self.replace_the_last_volume(values)
        self.expect_history(epoch, signed)
        self.assertEqual([container(pod)["restartCount"] for pod in PODS], [0, 0, 0])
        self.has_passed = True

    def form_with_a_late_pod(self, values):
        # No volume has this class, so the last pod waits, and the Job with it.
        apply(claim(f"data-{PODS[2]}", storageClassName="none"))
        self.helm("install", values)
        await_all("started", PODS[:2])
        for pod in PODS[:2]:
            self.assertEqual(probe(pod, "liveness"), 200, "a node without a cluster must not be restarted")
            self.assertEqual(probe(pod, "readiness"), 503)
            self.assertFalse(container(pod)["ready"])
            self.assertEqual(scrape(pod, "/metrics")[0], 200)

        # Both come back at once under their names, and kubectl may then wait for ever.
        kubectl("delete", "--wait=false", f"pvc/data-{PODS[2]}", f"pod/{PODS[2]}")
        await_success(f"{NAME}-init")
        await_all("ready", PODS)

    def expect_production_mode(self):
        members = json.loads(self.administrate("cluster", "status", "--json", "--wait", "5m"))["nodes"]
        times = [member["status"]["description"]["time"] for member in members]
        self.assertEqual([time["is_enabled"] and time["is_in_force"] for time in times], [True] * 3, "the gap rule")
        for pod in PODS:
            self.assertRegex(scrape(pod, "/metrics")[1], r"(?m)^consigner_keyholder_up\S* 1$")

    def import_and_vote(self):
        """The epoch of the first vote that is signed after the new key's floor, and the answer."""
        keys = ["--count", "1", "--network", self.file("network.yaml", NETWORK), "--kdf", "pbkdf2"]
        keys += ["--out", str(self.scratch / "keys"), "--mnemonic-file", self.file("mnemonic", "abandon " * 11 + "about")]
        self.administrate("keys", "generate", "--import", *keys, "--password-file", self.file("password", "a long password"))

        def try_once():
            epoch = current_epoch()
            answer = self.vote(epoch, "1")
            self.assertIn(answer[0], (200, 412), answer)
            return answer[0] == 200 and (epoch, answer)

        return wait_for("a signature", try_once)

    def expect_history(self, epoch, signed):
        status, reason = self.vote(epoch, "2")
        self.assertEqual(status, 412)
        self.assertIn("another attestation was already signed", reason, "the history must refuse it, not a floor")
        self.assertEqual(self.vote(epoch, "1"), signed)

    def back_up(self):
        toolbox("touch", "/backups/backup-2026-01-31T031700Z.consigner")
        kubectl("create", "job", "backup", "--from", f"cronjob/{NAME}-backup")
        await_success("backup")

        # A volume with a file system of its own also has this directory.
        [name] = set(toolbox("ls", "-A", "/backups").split()) - {"lost+found"}
        file = self.scratch / name
        file.write_bytes(bytes.fromhex(toolbox("xxd", "-p", f"/backups/{name}")))
        keys = ["--passphrase-file", self.file("passphrase", self.secrets["backup"]["passphrase"])]
        keys += ["--key-file", self.file("sealing.key", self.secrets["sealing"]["sealing.key"])]
        self.assertIn("opens them", self.administrate("cluster", "backup", "verify", str(file), *keys))

    def replace_the_last_volume(self, values):
        """Follows "Replace a lost volume" in the manual."""
        self.secrets[f"{NAME}-join"] = {PODS[2]: self.administrate("cluster", "join-token", "--id", "13")}
        self.helm("upgrade", values | {"memberIds": {"2": 13}})
        kubectl("delete", f"pvc/data-{PODS[2]}", f"pod/{PODS[2]}")
        await_all("started", PODS)
        await_all("ready", PODS[:2])
        self.administrate("cluster", "replace", "--id", "3", "--with", "13", "--wait", "5m")
        await_all("ready", PODS)


def block(name):
    """The text of a named block of the manual, for the tests' namespace and image."""
    text = "".join(page.read_text() for page in DEPLOY.parent.glob("docs/*/*.md"))
    [found] = re.findall(rf"<!-- kubernetes: {name} -->\n```\w+\n(.*?)```", text, re.DOTALL)
    return found.replace(".default.svc", f".{NAMESPACE}.svc").replace("registry.example/", "")


def logged_at(pod, message):
    """When a pod's log first has the message, in seconds."""
    line = wait_for(message, lambda: re.search(rf"(?m)^(\S+) .*{message}", kubectl("logs", "--timestamps", pod)))
    return datetime.fromisoformat(line[1]).timestamp()


class Manual(InNamespace):
    """Runs the manual's commands as they are printed."""

    PODS = ("consigner-0", "consigner-1", "consigner-2")

    def setUp(self):
        super().setUp()
        (self.scratch / "source").symlink_to(DEPLOY.parent)
        (self.scratch / "bin").mkdir()
        (self.scratch / "bin/consigner").symlink_to(BINARY)
        config = self.scratch / "kubeconfig"
        config.touch(0o600)
        config.write_text(kubectl("config", "view", "--flatten"))
        self.env = {name: value for name, value in os.environ.items() if not name.startswith("CONSIGNER_")}
        self.env |= {"KUBECONFIG": str(config), "PATH": f"{self.scratch}/bin:{os.environ['PATH']}"}
        self.shell(f"kubectl config set-context --current --namespace {NAMESPACE}")

    def shell(self, commands, code=0):
        """What the commands print. What they leave in the background is ended."""
        # -e overlooks the failure of a command before &&.
        script = "umask 077\n" + commands.replace(" && ", "; ")
        with tempfile.TemporaryFile("w+") as output:
            options = {"cwd": self.scratch, "env": self.env, "stdout": output, "stderr": output, "start_new_session": True}
            with subprocess.Popen(["bash", "-eu", "-c", script], stdin=subprocess.DEVNULL, **options) as process:
                try:
                    process.wait(2 * DEADLINE_S)
                finally:
                    with contextlib.suppress(ProcessLookupError):
                        os.killpg(process.pid, signal.SIGKILL)
            output.seek(0)
            said = output.read()
        self.assertEqual(process.returncode, code, f"{commands}\n{said}")
        return said

    def connected(self, commands):
        return self.shell(block("connect") + commands)

    def set_values(self, values):
        file = self.scratch / "values.yaml"
        file.write_text(yaml.safe_dump(yaml.safe_load(file.read_text()) | values))

    def edited(self, name):
        """A block, after the edits that its comments ask for."""
        commands = block(name)
        for edit in re.findall(r"(?m)^# In values.yaml, set `(.*?)`", commands):
            self.set_values(yaml.safe_load(edit))
        return commands

    def signature(self):
        [signature] = re.findall(r"0x\w{192}", self.connected(block("sign")))
        return signature

    def expect_members(self, ids):
        self.connected("consigner cluster status --json >status.json")
        members = json.loads((self.scratch / "status.json").read_text())["nodes"]
        self.assertEqual(sorted(member["status"]["id"] for member in members), ids)

    def test_the_manual_installs_repairs_and_restores(self):
        signature = self.install()
        self.shell(block("doctor"))
        self.sign_through_the_sidecar()
        self.restart_all_pods()
        self.renew()

        self.connected(self.edited("replace"))
        self.expect_members([1, 3, 12])
        self.connected(self.edited("grow"))
        self.expect_members([1, 3, 4, 5, 12])
        self.connected(self.edited("shrink"))
        self.expect_members([1, 3, 12])

        self.assertIn("opens them", self.shell(block("backup") + block("copy")))
        self.shell("cp backups/backup-* backup.consigner")
        for name in ("stop", "prepare", "restore", "settle"):
            self.shell(self.edited(name))
        self.connected(block("join"))
        self.expect_members([1, 2, 3])
        self.assertEqual(self.signature(), signature)
        for pod in self.PODS:
            self.assertNotIn("consigner-backups", json.dumps(get(f"pod/{pod}")["spec"]["volumes"]))
        self.has_passed = True

    def install(self):
        """The first signature."""
        said = self.shell(
            "echo 'a long password' >password.txt; consigner keys generate --count 1 --kdf pbkdf2 --network hoodi "
            "--out validator_keys --password-file password.txt --mnemonic-out mnemonic"
        )
        self.env["PUBKEY"] = re.search(r"0x\w{96}", said)[0]
        self.env["FEE_RECIPIENT"] = "0x" + "11" * 20
        self.shell(block("values"))
        self.set_values({name: VALUES[name] for name in ("spread", "resources")} | {"config": {"raft": {"lease": "3s"}}})
        # No beacon node runs here, so the key would stay held.
        self.set_values({"doppelgangerProtection": False})
        if "cert-manager.io/v1" not in kubectl("api-versions"):
            self.assertIn("issue-certificates", self.shell(block("install"), code=1))
        self.shell(block("certificates") + block("install"))
        self.connected(block("import"))
        return self.signature()

    def sign_through_the_sidecar(self):
        spec = yaml.safe_load(block("sidecar"))
        apply(make("Pod", "client", spec=spec))
        await_all("started", ["client"])
        logged_at("client", "listening on")
        with forwarded("client", 9900) as port:
            command = block("sign").replace("https://localhost:9000", f"http://127.0.0.1:{port}")
            self.assertRegex(self.shell(command), r"0x\w{192}")

    def restart_all_pods(self):
        """The nodes must not wait for DNS to forget their old addresses. An outage of over 12 s sets a floor."""
        # An answer of DNS may happen to expire at the right moment.
        for _ in range(2):
            kubectl("delete", "pod", *self.PODS)
            await_all("ready", self.PODS)
            started = max(logged_at(pod, "node started") for pod in self.PODS)
            wait = min(logged_at(pod, "node ready") for pod in self.PODS) - started
            print(f"a node was ready {wait:.1f} s after the last one had started", file=sys.stderr)
            self.assertLess(wait, 8)

    def renew(self):
        command = block("certificates").replace(">>values.yaml", "")
        before = get("secret/consigner-api")["data"]
        self.assertIn("another CA", self.shell(command.replace(" ca ", " other "), code=1))
        self.assertEqual(get("secret/consigner-api")["data"], before)

        self.shell(command)
        after = get("secret/consigner-api")["data"]
        self.assertNotEqual(after["tls.crt"], before["tls.crt"])
        self.assertEqual(after["ca.crt"], before["ca.crt"])


if __name__ == "__main__":
    unittest.main()
