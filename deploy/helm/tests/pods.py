"""The rendered pods, run by the real binary. `.ci/check-chart` starts this in mount and network namespaces of its own."""

import http.client
import json
import re
import shutil
import ssl
import subprocess
import tempfile
import unittest
from pathlib import Path

from certificates import CA, issue, issue_missing
from chart import BACKUP, DOMAIN, NAME, OWN_SECRETS, VARIANTS, Rendered, variants
from kubelet import BINARY, Pod, wait_for

SERVICE = f"{NAME}.staking.svc"
HOODI = "0x212f13fc4df078b6cb7db228f1c8307566dcecf900867401a92023d7ba99cb5f"


def address(ordinal):
    """The address of a pod."""
    return f"127.0.24.{ordinal + 1}"


def setUpModule():
    links = subprocess.run(["ip", "link", "show", "up"], check=True, capture_output=True).stdout
    assert not links, "these tests replace /etc/hosts, so they need new namespaces: run .ci/check-chart"
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    with tempfile.NamedTemporaryFile("w") as hosts:
        hosts.writelines(f"{address(ordinal)} {NAME}-{ordinal}.{DOMAIN}\n" for ordinal in range(7))
        # As a port forwarded to pod 0, and a Service that picks pod 2.
        hosts.write(f"{address(0)} localhost\n{address(2)} {SERVICE}\n")
        hosts.flush()
        subprocess.run(["mount", "--bind", hosts.name, "/etc/hosts"], check=True)


class Pods(unittest.TestCase):
    def setUp(self):
        self.scratch = Path(tempfile.mkdtemp())
        self.addCleanup(shutil.rmtree, self.scratch)
        self.secrets = {"sealing": {"sealing.key": "5a" * 16 + "c3" * 16}, "house": issue(CA), "vault": issue(CA)}
        issue_missing(Rendered({}), self.secrets)

    def pod(self, rendered, ordinal):
        issue_missing(rendered, self.secrets)
        name = f"{NAME}-{ordinal}"
        return Pod(rendered, "StatefulSet", name, address(ordinal), self.scratch / name, self.secrets)

    def started(self, pod):
        pod.start()
        self.addCleanup(pod.kill)
        return pod

    def start_job(self, rendered):
        return self.started(Pod(rendered, "Job", "job", "", self.scratch / "job", self.secrets))

    def succeeds(self, job):
        self.assertEqual(job.process.wait(timeout=120), 0, job.log())

    def await_probe(self, probe, pods):
        wait_for(f"the {probe} probes", lambda: all(pod.passes(probe) for pod in pods))

    def file(self, name, text):
        file = self.scratch / name
        file.write_text(text)
        file.chmod(0o600)
        return str(file)

    def credentials(self, secret):
        """The files for a caller: the nodes' CA, its certificate, its key."""
        files = [self.file(f"{secret}-{key}", self.secrets[secret][key]) for key in ("tls.crt", "tls.key")]
        return [self.file("ca.pem", self.secrets[f"{NAME}-api"]["ca.crt"]), *files]

    def administrate(self, *arguments):
        """Runs a command as the chart's notes describe."""
        env = dict(zip(("CONSIGNER_CA", "CONSIGNER_CERT", "CONSIGNER_KEY"), self.credentials(f"{NAME}-admin-admin")))
        env["CONSIGNER_ENDPOINT"] = "https://localhost:9000"

        def attempt():
            done = subprocess.run([BINARY, *arguments], env=env, capture_output=True, text=True, timeout=120, check=False)
            return None if done.returncode and "answered 503" in done.stderr else done

        done = wait_for("a quorum", attempt)
        self.assertEqual(done.returncode, 0, done.stdout + done.stderr)
        return done.stdout

    def ask(self, path, body=None):
        """Status and text of a validator client's request to the Service."""
        ca, cert, key = self.credentials(f"{NAME}-client-validator")
        context = ssl.create_default_context(cafile=ca)
        context.load_cert_chain(cert, key)
        connection = http.client.HTTPSConnection(SERVICE, 9000, context=context, timeout=60)
        self.addCleanup(connection.close)
        connection.request("POST" if body else "GET", path, body and json.dumps(body))
        answer = connection.getresponse()
        return answer.status, answer.read().decode()

    def sign(self, kind, **message):
        """The status of a sign request."""
        key = wait_for("the key", lambda: re.search(r"0x\w{96}", self.ask("/api/v1/eth2/publicKeys")[1]))[0]
        fork = {"previous_version": "0x60000910", "current_version": "0x70000910", "epoch": "50688"}
        body = {"type": kind, "fork_info": {"fork": fork, "genesis_validators_root": HOODI}} | message
        return wait_for("a quorum", lambda: (status := self.ask(f"/api/v1/eth2/sign/{key}", body)[0]) != 503 and status)

    def vote(self, head):
        """The status of an attestation, for an epoch beyond a new key's floor."""
        root = "0x" + head * 64
        attestation = {"slot": "320000000", "index": "0", "beacon_block_root": root}
        attestation |= {"source": {"epoch": "9999999", "root": root}, "target": {"epoch": "10000000", "root": root}}
        return self.sign("ATTESTATION", attestation=attestation)

    def test_every_configuration_passes_config_check(self):
        own = OWN_SECRETS["secrets"]
        issued = [*(f"{NAME}-peer-{ordinal}" for ordinal in range(3)), f"{NAME}-api", f"{NAME}-admin-admin"]
        self.secrets |= {name: self.secrets[made] for name, made in zip([*own["peers"], own["api"], own["admin"]], issued)}
        for name, rendered in variants():
            # Names and issuer differ between the variants.
            del self.secrets[f"{NAME}-api"]
            issue_missing(rendered if rendered.all("Certificate") else Rendered({}), self.secrets)
            for ordinal in range(rendered.spec("StatefulSet")["replicas"]):
                with self.subTest(name, ordinal=ordinal):
                    pod = self.pod(rendered, ordinal)
                    check = [BINARY, "config", "check", "--json", "--config", pod.env["CONSIGNER_CONFIG"]]
                    done = subprocess.run(check, env=pod.env, capture_output=True, text=True, timeout=120, check=False)
                    shutil.rmtree(pod.root)
                    self.assertEqual(done.returncode, 0, done.stdout + done.stderr)
                    self.assertNotIn("/etc/consigner", json.dumps(json.loads(done.stdout)["warnings"]))

    def test_the_job_reaches_a_separate_admin_listener(self):
        rendered = Rendered({"replicas": 1, "listeners": VARIANTS["everything"]["listeners"]})
        pod = self.started(self.pod(rendered, 0))
        self.await_probe("startup", [pod])
        self.succeeds(self.start_job(rendered))
        self.await_probe("readiness", [pod])

    def test_a_cluster_forms_signs_and_replaces_a_lost_volume(self):
        # A long lease keeps the leader through the pauses of a busy machine. Under the ceiling, the first vote would
        # have to wait minutes for the end of the new key's floor.
        values = {"config": {"raft": {"lease": "3s"}, "cluster": {"clock-protection": False}}}
        rendered = Rendered(values)
        job = self.start_job(rendered)
        pods = [self.started(self.pod(rendered, ordinal)) for ordinal in (0, 1)]
        self.await_probe("startup", pods)
        for pod in pods:
            self.assertTrue(pod.passes("liveness"), "a node without a cluster must not be restarted")
            self.assertFalse(pod.passes("readiness"))
            self.assertEqual(pod.get("metrics", "/metrics"), 200)
        pods.append(self.started(self.pod(rendered, 2)))
        self.succeeds(job)
        self.await_probe("readiness", pods)

        mnemonic = self.file("mnemonic", "abandon " * 11 + "about")
        keys = ["--count", "1", "--network", "hoodi", "--kdf", "pbkdf2", "--out", str(self.scratch / "keys")]
        secrets = ["--mnemonic-file", mnemonic, "--password-file", self.file("password", "a long test password")]
        self.administrate("keys", "generate", "--import", *keys, *secrets)
        self.assertEqual(self.vote("1"), 200)
        self.assertEqual(self.ask("/admin/v1/cluster/status")[0], 403)
        self.assertEqual(self.sign("VOLUNTARY_EXIT", voluntary_exit={"epoch": "60000", "validator_index": "1"}), 403)

        self.secrets["backup"] = {"passphrase": "a passphrase of this test"}
        backup = Pod(Rendered(values | {"backup": BACKUP}), "CronJob", "backup", "", self.scratch / "backup", self.secrets)
        volume = backup.root / "var/lib/consigner-backup"
        (volume / "backup-2026-01-31T031700Z.consigner").touch()
        self.succeeds(self.started(backup))
        [file] = volume.iterdir()
        keys = ["--passphrase-file", self.file("passphrase", self.secrets["backup"]["passphrase"])]
        keys += ["--key-file", self.file("sealing.key", self.secrets["sealing"]["sealing.key"])]
        self.assertIn("opens them", self.administrate("cluster", "backup", "verify", str(file), *keys))

        pods[2].kill()
        shutil.rmtree(pods[2].root)
        self.await_probe("readiness", pods[:2])
        self.secrets[f"{NAME}-join"] = {f"{NAME}-2": self.administrate("cluster", "join-token", "--id", "13")}
        pods[2] = self.started(self.pod(Rendered(values | {"memberIds": {"2": 13}}, "--is-upgrade"), 2))
        self.await_probe("startup", pods)
        self.administrate("cluster", "replace", "--id", "3", "--with", "13")
        self.await_probe("readiness", pods)
        self.assertEqual(self.vote("2"), 412)
        self.assertEqual(self.vote("1"), 200)
