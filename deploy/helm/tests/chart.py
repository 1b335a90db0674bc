"""Renders the chart, and holds the values that the tests share."""

import functools
import json
import subprocess
from pathlib import Path

import yaml

DEPLOY = Path(__file__).resolve().parents[2]
CHART = DEPLOY / "helm/consigner"

# With the release `signer` in the namespace `staking`.
NAME = "signer-consigner"
DOMAIN = f"{NAME}-peer.staking.svc.cluster.local"

REQUIRED = {"clusterId": "00112233445566778899aabbccddeeff", "network": "hoodi", "sealer": {"local": {"secret": "sealing"}}}
BEACON = {"urls": ["http://beacon-1.example:5052", "https://beacon-2.example/path"]}
KMS = {"keyId": "alias/consigner", "region": "eu-west-1"}
VAULT = {"address": "https://vault.example:8200", "key": "consigner", "role": "signer", "audience": "vault", "caSecret": "vault"}
OWN_SECRETS = {"source": "secrets", "secrets": {"peers": ["node-a", "node-b", "node-c"], "api": "server", "admin": "operator"}}
BACKUP = {"enabled": True, "keep": 1, "passphraseSecret": "backup", "claim": "backups"}

VARIANTS = {
    "defaults": {},
    "one, KMS": {
        "replicas": 1,
        "sealer": {"awsKms": KMS},
        "serviceAccount": {"annotations": {"eks.amazonaws.com/role-arn": "arn:aws:iam::111122223333:role/consigner"}},
    },
    "five, Vault, an issuer": {
        "replicas": 5,
        "sealer": {"vaultTransit": VAULT},
        "tls": {"certManager": {"issuers": {"client": {"kind": "ClusterIssuer", "name": "house"}}}},
    },
    "own Secrets": {"tls": OWN_SECRETS, "keyholder": False, "beacon": {}, "doppelgangerProtection": False},
    "everything": {
        "sealer": {"use": "aws-kms", "awsKms": KMS, **REQUIRED["sealer"]},
        "memberIds": {"1": 1000002},
        "backup": BACKUP,
        "hosts": ["signer.example", "192.0.2.1", "2001:db8::1"],
        "clients": ["vc-1", "vc-2"],
        "tls": {"certManager": {"pkcs12PasswordSecret": "p12"}},
        "listeners": {
            "api": {"service": {"type": "LoadBalancer", "annotations": {"internal": "true"}}},
            "admin": {"enabled": True},
            "keymanager": {"enabled": True},
            "token-door": {"enabled": True, "from": [{"ipBlock": {"cidr": "192.0.2.0/24"}}]},
        },
        "networkPolicy": {"egress": [{"ports": [{"port": 443}]}]},
        "config": {
            "api": {"drain-delay": "3s"},
            "audit": {"enabled": False},
            "raft": {"snapshot-every": 2000000},
            "metrics": {"host-allowlist": ["proxy.example"]},
        },
        "monitoring": {part: {"enabled": True} for part in ("serviceMonitor", "rules", "dashboard")},
        "image": {"digest": "sha256:" + "0" * 64},
        "imagePullSecrets": [{"name": "registry"}],
        "spread": {"hosts": "preferred", "zones": "required"},
        "nodeSelector": {"pool": "signers"},
        "tolerations": [{"key": "signers", "operator": "Exists"}],
        "podLabels": {"team": "staking"},
        "podAnnotations": {"note": "a: b"},
        "podSecurityContext": {"runAsUser": None, "runAsGroup": None, "fsGroup": None},
        "extraEnv": [{"name": "AWS_STS_REGIONAL_ENDPOINTS", "value": "regional"}],
        "extraVolumes": [{"name": "extra", "secret": {"secretName": "sealing"}}],
        "extraVolumeMounts": [{"name": "extra", "mountPath": "/etc/consigner/extra"}],
    },
}


@functools.cache
def _helm(arguments, values):
    command = ["helm", *arguments, "--namespace", "staking", "--values", "-"]
    return subprocess.run(command, input=values, capture_output=True, text=True, timeout=120, check=False)


def helm(values, *arguments):
    """Runs helm. A top-level key of `values` replaces that of REQUIRED. The defaults are BEACON and any fee recipient."""
    bootstrap = {"feeRecipients": ["any"]} | values.get("bootstrap", {})
    return _helm(arguments, json.dumps(REQUIRED | {"beacon": BEACON} | values | {"bootstrap": bootstrap}))


def template(values, *options, chart=CHART):
    """Runs `helm template`."""
    return helm(values, "template", "signer", str(chart), "--kube-version", "1.30.0", *options)


class Rendered:
    """The objects that some values yield."""

    def __init__(self, values, *options, chart=CHART):
        done = template(values, *options, chart=chart)
        assert done.returncode == 0, done.stderr
        loader = getattr(yaml, "CSafeLoader", yaml.SafeLoader)
        self.objects = [found for found in yaml.load_all(done.stdout, loader) if found]

    def all(self, kind):
        """The objects of a kind, by name."""
        return {found["metadata"]["name"]: found for found in self.objects if found["kind"] == kind}

    def spec(self, kind):
        """The spec of the only object of a kind."""
        [found] = self.all(kind).values()
        return found["spec"]

    def config(self, ordinal):
        """The settings of a node."""
        return yaml.safe_load(self.all("ConfigMap")[NAME]["data"][f"{NAME}-{ordinal}.yaml"])


def variants():
    """Name and objects of each variant."""
    return [(name, Rendered(values)) for name, values in VARIANTS.items()]
