"""Bad values are refused by name."""

import os
import unittest
from concurrent.futures import ThreadPoolExecutor

from chart import BACKUP, KMS, NAME, OWN_SECRETS, REQUIRED, VAULT, template

HOUSE = {"kind": "ClusterIssuer", "name": "house"}
NO_RECIPIENTS = {"bootstrap": {"feeRecipients": []}}
NO_BEACON = {"beacon": {}}
NEEDS_CHOICE = "beacon.urls is not set"
HOODI_ROOT = "0x212f13fc4df078b6cb7db228f1c8307566dcecf900867401a92023d7ba99cb5f"
HOODI_BY_FILE = {"network": "", "networkFile": "CONFIG_NAME: x", "config": {"genesis-validators-root": HOODI_ROOT}}

# Values, and what the message must say.
MISTAKES = [
    ({"replicaCount": 3}, "replicaCount"),
    ({"tls": {"certManager": {"issuer": HOUSE}}}, "issuer"),
    ({"replicas": "3"}, "replicas"),
    ({"replicas": 9}, "replicas"),
    ({"replicas": 4}, "replicas is 4"),
    ({"config": {"keys": {"threshold": {"admins": ["admin"]}}}}, "needs separate hosts"),
    ({"extraEnv": [{"name": "CONSIGNER_KEYS_THRESHOLD_ADMINS", "value": "admin"}]}, "needs separate hosts"),
    ({"clusterId": ""}, "clusterId is not set"),
    ({"clusterId": "production"}, "clusterId"),
    ({"network": ""}, "network is not set"),
    ({"network": "mainet"}, "network"),
    ({"networkFile": "CONFIG_NAME: x"}, "networkFile is set too"),
    ({"network": "", "networkFile": "CONFIG_NAME: x"}, "needs config.genesis-validators-root"),
    ({"sealer": {}}, "sealer: none is set"),
    ({"sealer": {"awsKms": KMS, **REQUIRED["sealer"]}}, "sealer.use is not set"),
    ({"sealer": {"awsKms": KMS, "use": "local"}}, "sealer.use is local"),
    ({"sealer": {"vaultTransit": VAULT | {"role": ""}}}, "sealer.vaultTransit.role"),
    ({"sealer": {"vaultTransit": VAULT | {"key": ""}}}, "sealer.vaultTransit.key"),
    ({"replicas": 5, "tls": OWN_SECRETS}, f"the pod {NAME}-3 has no certificate"),
    ({"tls": {"source": "secrets"}}, "tls.secrets.api is not set"),
    ({"tls": {"source": "secrets"}}, "tls.secrets.admin is not set"),
    ({"tls": {"secrets": {"api": "server"}}}, "tls.secrets.api has no effect"),
    ({"tls": {"certManager": {"issuers": {"peer": HOUSE, "client": HOUSE}}}}, "issuers.peer and .client are both house"),
    ({"memberIds": {"0": 3}}, f"{NAME}-0 and {NAME}-2 both have the id 3"),
    ({"clients": []}, "clients"),
    ({"clients": ["VC 1"]}, 'clients: "VC 1"'),
    ({"clients": ["admin"]}, "clients and admins both name admin"),
    ({"hosts": ["signer.example:9000"]}, "hosts"),
    ({"listeners": {"api": {"from": [{}]}}}, "from"),
    ({"podSecurityContext": {"runAsUser": 0}}, "runAsUser"),
    ({"podLabels": {"app.kubernetes.io/name": "x"}}, "podLabels"),
    ({"serviceAccount": {"create": False, "annotations": {"role": "x"}}}, "serviceAccount.annotations has no effect"),
    ({"fullnameOverride": "x" * 49}, "fullnameOverride"),
    ({"bootstrap": {"until": "tomorrow"}}, "until"),
    ({"bootstrap": {"until": "2027-02-30T00:00:00Z"}}, "bootstrap.until"),
    (NO_RECIPIENTS, "bootstrap.feeRecipients is not set"),
    (NO_RECIPIENTS | HOODI_BY_FILE, "bootstrap.feeRecipients is not set"),
    (NO_BEACON, NEEDS_CHOICE),
    (NO_BEACON | HOODI_BY_FILE, NEEDS_CHOICE),
    (NO_BEACON | {"bootstrap": {"enabled": False}}, NEEDS_CHOICE),
    (NO_BEACON | {"doppelgangerProtection": True}, NEEDS_CHOICE),
    (NO_BEACON | {"config": {"beacon": {"url": []}}}, NEEDS_CHOICE),
    (NO_BEACON | {"extraEnv": [{"name": "CONSIGNER_BEACON_URL", "value": ""}]}, NEEDS_CHOICE),
    (NO_BEACON | {"extraEnv": [{"name": "CONSIGNER_BEACON_URL"}]}, NEEDS_CHOICE),
    ({"beacon": {"urls": ["beacon:5052"]}}, "urls"),
    ({"beacon": {"urls": ["http://user:password@beacon:5052"]}}, "urls"),
    ({"beacon": {"urls": "http://beacon:5052"}}, "urls"),
    ({"doppelgangerProtection": "false"}, "doppelgangerProtection"),
    ({"extraEnv": [{"name": "CONSIGNER_BEACON_URL", "value": "http://beacon:5052"}]}, "all beacon nodes in one place"),
    ({"doppelgangerProtection": True, "config": {"cluster": {"doppelganger-protection": False}}}, "doppelgangerProtection is set, and"),
    ({"bootstrap": {"feeRecipients": ["0x11"]}}, "feeRecipients"),
    ({"bootstrap": {"feeRecipients": ["any", "0x" + "11" * 20]}}, "one or the other"),
    ({"bootstrap": {"feeRecipients": ["0x" + "11" * 20], "policy": False}}, "feeRecipients needs a policy"),
    ({"clients": ["*"], "tls": OWN_SECRETS}, "set bootstrap.policy to false"),
    ({"backup": {"enabled": True}}, "backup.passphraseSecret is not set"),
    ({"backup": {"enabled": True}}, "backup.claim is not set"),
    ({"backup": BACKUP, "tls": OWN_SECRETS}, "tls.secrets.backup is not set"),
    ({"admins": ["daily-backup"]}, "the name of the backups' certificate"),
    ({"config": {"api": {"clients": ["teku"]}}}, "config.api.clients is set by the chart"),
    ({"restore": ["--yes"], "bootstrap": {"enabled": False}}, "restore is set and replicas is 3"),
    ({"restore": ["--yes"], "replicas": 1}, "restore is set and so is bootstrap.enabled"),
    ({"config": {"node": {"id": 1}}}, "config.node.id is set by the chart"),
    ({"config": {"network": "mainnet"}}, "config.network is set by the chart"),
    ({"config": {"lgo": {"format": "json"}}}, "config.lgo is no setting"),
    ({"config": {"api": {"tls": {"versoins": "1.3"}}}}, "config.api.tls.versoins is no setting"),
    ({"tls": {"certManager": {"duration": "720h"}}}, "renewBefore is 1080h"),
    ({"updateStrategy": "Recreate"}, "updateStrategy"),
    ({"config": {"api": "on"}}, "api"),
    ({"config": {"keys": {"source": {"keystores-path": "/keys"}}}}, "config.keys.source is set at the first start"),
    ({"extraEnv": [{"name": "CONSIGNER_KEYS_SOURCE_KEYSTORES_PATH", "value": "/keys"}]}, "KEYSTORES_PATH is set at the first"),
]


class Refusals(unittest.TestCase):
    def test_each_mistake_is_named(self):
        with ThreadPoolExecutor(os.cpu_count()) as pool:
            answers = list(pool.map(template, [values for values, _ in MISTAKES]))
        for (values, words), done in zip(MISTAKES, answers):
            with self.subTest(values):
                self.assertNotEqual(done.returncode, 0)
                self.assertIn(words, done.stderr.partition("Error:")[2])
                self.assertNotIn("executing", done.stderr, "a template broke instead of refusing")

    def test_an_upgrade_needs_beacon_nodes_or_the_opt_out_too(self):
        # With --reuse-values, the section is missing altogether.
        for beacon in ({}, None):
            said = template({"beacon": beacon}, "--is-upgrade").stderr
            self.assertRegex(said, f"{NEEDS_CHOICE}.*set doppelgangerProtection to false")

    def test_a_cluster_without_cert_manager_is_told_what_to_do(self):
        cluster = ["--api-versions", "apps/v1/StatefulSet"]
        self.assertIn("deploy/helm/issue-certificates ca signer values.yaml staking", template({}, *cluster).stderr)
        self.assertEqual(template({}, *cluster, "--api-versions", "cert-manager.io/v1").returncode, 0)
        self.assertEqual(template({"tls": OWN_SECRETS}, *cluster).returncode, 0)
