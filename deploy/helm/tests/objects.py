"""What the rendered objects promise."""

import json
import re
import subprocess
import tempfile
import unittest
from ipaddress import ip_address, ip_network
from pathlib import Path

import yaml

from chart import BACKUP, BEACON, CHART, DEPLOY, DOMAIN, NAME, OWN_SECRETS, VARIANTS, Rendered, helm, variants

RESTRICTED = {"allowPrivilegeEscalation": False, "readOnlyRootFilesystem": True, "capabilities": {"drop": ["ALL"]}}
# Kubernetes gives each pod of a StatefulSet this label.
POD_NAME = "statefulset.kubernetes.io/pod-name"


def selects(selector, labels):
    """Whether all labels of the selector are there."""
    return selector.items() <= labels.items()


def projected(pod):
    """(Secret, key) for each file of the certificates' volume."""
    [volume] = [volume for volume in pod["spec"]["volumes"] if volume["name"] == "tls"]
    secrets = [source["secret"] for source in volume["projected"]["sources"]]
    return {(secret["name"], item["key"]) for secret in secrets for item in secret["items"]}


class Chart(unittest.TestCase):
    def test_lint_finds_nothing(self):
        for name in ("defaults", "own Secrets", "everything"):
            done = helm(VARIANTS[name], "lint", "--strict", str(CHART))
            self.assertEqual(done.returncode, 0, done.stdout + done.stderr)

    def test_the_default_image_is_this_version(self):
        version = re.search(r'^version = "(.*)"', (DEPLOY.parent / "Cargo.toml").read_text(), re.MULTILINE)[1]
        [container] = Rendered({}).spec("StatefulSet")["template"]["spec"]["containers"]
        self.assertEqual(container["image"], f"consigner:{version}")

    def test_a_package_holds_all_rules_and_the_dashboard(self):
        with tempfile.TemporaryDirectory() as scratch:
            subprocess.run(["helm", "package", CHART, "--destination", scratch], check=True, capture_output=True)
            [package] = Path(scratch).iterdir()
            rendered = Rendered(VARIANTS["everything"], chart=package)
        files = sorted(DEPLOY.glob("prometheus/*.rules.yaml"))
        groups = [group for file in files for group in yaml.safe_load(file.read_text())["groups"]]
        self.assertEqual(rendered.spec("PrometheusRule")["groups"], groups)
        dashboard = rendered.all("ConfigMap")[f"{NAME}-dashboard"]["data"]["consigner.json"]
        self.assertEqual(json.loads(dashboard), json.loads((DEPLOY / "grafana/consigner.json").read_text()))

    def test_nodes_have_a_keyholder_unless_it_is_turned_off(self):
        self.assertEqual(Rendered({}).config(0)["keys"]["keyholder"], {"address": "child"})
        self.assertNotIn("keyholder", Rendered({"keyholder": False}).config(0)["keys"])

    def test_config_is_merged_in(self):
        config = Rendered(VARIANTS["everything"]).config(1)
        self.assertEqual(config["node"]["id"], 1000002)
        self.assertEqual(config["api"]["drain-delay"], "3s")
        self.assertEqual(config["api"]["clients"], ["vc-1", "vc-2"])
        self.assertEqual(config["audit"], {"enabled": False})


class Availability(unittest.TestCase):
    def test_the_budget_is_the_quorum(self):
        for name, rendered in variants():
            quorum = {1: 1, 3: 2, 5: 3}[rendered.spec("StatefulSet")["replicas"]]
            self.assertEqual(rendered.spec("PodDisruptionBudget")["minAvailable"], quorum, name)

    def test_pods_start_together_apart_and_keep_their_volumes(self):
        rendered = Rendered({})
        nodes = rendered.spec("StatefulSet")
        self.assertEqual(nodes["podManagementPolicy"], "Parallel")
        self.assertTrue(rendered.all("Service")[nodes["serviceName"]]["spec"]["publishNotReadyAddresses"])
        self.assertNotIn("publishNotReadyAddresses", rendered.all("Service")[NAME]["spec"])
        self.assertEqual(set(nodes["persistentVolumeClaimRetentionPolicy"].values()), {"Retain"})
        pod = nodes["template"]["spec"]
        [hosts] = pod["affinity"]["podAntiAffinity"]["requiredDuringSchedulingIgnoredDuringExecution"]
        self.assertEqual(hosts["topologyKey"], "kubernetes.io/hostname")
        self.assertEqual(pod["topologySpreadConstraints"][0]["topologyKey"], "topology.kubernetes.io/zone")

    def test_selectors_find_the_nodes_and_not_the_job(self):
        for name, rendered in variants():
            nodes = rendered.spec("StatefulSet")
            selectors = [service["spec"]["selector"] for service in rendered.all("Service").values()]
            pods = [nodes["template"]["metadata"]["labels"] | {POD_NAME: f"{NAME}-{n}"} for n in range(nodes["replicas"])]
            selectors += [policy["spec"]["podSelector"]["matchLabels"] for policy in rendered.all("NetworkPolicy").values()]
            selectors += [spec["selector"]["matchLabels"] for spec in (nodes, rendered.spec("PodDisruptionBudget"))]
            selectors += [nodes["template"]["spec"]["topologySpreadConstraints"][0]["labelSelector"]["matchLabels"]]
            for selector in selectors:
                self.assertEqual(selector["app.kubernetes.io/instance"], "signer", name)
                selected = sum(selects(selector, labels) for labels in pods)
                self.assertEqual(selected, 1 if POD_NAME in selector else len(pods), name)
                self.assertFalse(selects(selector, rendered.spec("Job")["template"]["metadata"]["labels"]), name)

    def test_each_member_keeps_its_name_and_has_an_address_that_outlives_its_pod(self):
        for name, rendered in variants():
            aliases = dict(line.split() for line in rendered.all("ConfigMap")[NAME]["data"]["host-aliases"].splitlines())
            for ordinal in range(rendered.spec("StatefulSet")["replicas"]):
                host = f"{NAME}-{ordinal}.{DOMAIN}"
                self.assertEqual(rendered.config(ordinal)["peer"]["advertise"], f"{host}:9001", name)
                service = rendered.all("Service")[aliases[host].removesuffix(".staking.svc.cluster.local.")]["spec"]
                self.assertEqual(service["selector"][POD_NAME], f"{NAME}-{ordinal}", name)
                self.assertNotIn("clusterIP", service, name)
                self.assertTrue(service["publishNotReadyAddresses"], name)

    def test_prometheus_finds_each_node_once_in_the_job_of_the_rules(self):
        rendered = Rendered(VARIANTS["everything"])
        monitor = rendered.spec("ServiceMonitor")
        labels = {name: service["metadata"]["labels"] for name, service in rendered.all("Service").items()}
        found = [name for name in labels if selects(monitor["selector"]["matchLabels"], labels[name])]
        self.assertEqual(found, [f"{NAME}-peer"])
        [endpoint] = monitor["endpoints"]
        self.assertIn(endpoint["port"], [port["name"] for port in rendered.all("Service")[found[0]]["spec"]["ports"]])
        self.assertIn({"action": "replace", "targetLabel": "job", "replacement": "consigner"}, endpoint["relabelings"])
        [instance] = [rule for rule in endpoint["relabelings"] if rule["targetLabel"] == "instance"]
        self.assertEqual(instance["sourceLabels"], ["__meta_kubernetes_namespace", "__meta_kubernetes_pod_name"])

    def test_only_a_change_of_settings_restarts_pods(self):
        def pod(values):
            return Rendered(values).spec("StatefulSet")["template"]

        self.assertEqual(pod({"replicas": 5, "memberIds": {"0": 11}}), pod({}))
        self.assertNotEqual(pod({"config": {"log": {"level": "debug"}}}), pod({}))
        peers = [*OWN_SECRETS["secrets"]["peers"], f"{NAME}-peer-3", f"{NAME}-peer-4"]
        grown = OWN_SECRETS | {"secrets": OWN_SECRETS["secrets"] | {"peers": peers}}
        by_policy = {"config": {"api": {"clients": ["@policy"]}}}
        self.assertEqual(pod(by_policy | {"clients": ["validator", "teku"]}), pod(by_policy))
        self.assertEqual(pod({"replicas": 5, "tls": grown}), pod({"tls": OWN_SECRETS}))


class DoppelgangerProtection(unittest.TestCase):
    URL = "CONSIGNER_BEACON_URL"
    SWITCH = "CONSIGNER_CLUSTER_DOPPELGANGER_PROTECTION"

    def variables(self, values):
        [container] = Rendered(values).spec("StatefulSet")["template"]["spec"]["containers"]
        return [(each["name"], each.get("value")) for each in container["env"] if each["name"] in (self.URL, self.SWITCH)]

    def test_the_values_become_variables(self):
        urls = (self.URL, ",".join(BEACON["urls"]))
        self.assertEqual(self.variables({}), [urls])
        self.assertEqual(self.variables({"doppelgangerProtection": True}), [urls, (self.SWITCH, "true")])
        self.assertEqual(self.variables({"beacon": None, "doppelgangerProtection": False}), [(self.SWITCH, "false")])

    def test_they_stay_out_of_the_file_that_an_older_pod_may_read(self):
        config = Rendered({"doppelgangerProtection": True}).config(0)
        self.assertNotRegex(json.dumps(config), "beacon|doppelganger")

    def test_a_devnet_needs_nothing(self):
        by_file = {"network": "", "networkFile": "CONFIG_NAME: x", "config": {"genesis-validators-root": "0x" + "42" * 32}}
        for devnet in ({"network": "minimal"}, by_file):
            self.assertEqual(self.variables(devnet | {"beacon": {}}), [])

    def test_the_choice_may_be_in_extra_env(self):
        secret = {"name": self.URL, "valueFrom": {"secretKeyRef": {"name": "beacon", "key": "urls"}}}
        for variable in (secret, {"name": self.SWITCH, "value": "false"}):
            self.assertEqual(self.variables({"beacon": {}, "extraEnv": [variable]}), [(variable["name"], variable.get("value"))])

    def test_the_choice_may_be_in_config(self):
        for config in ({"beacon": {"url": BEACON["urls"]}}, {"cluster": {"doppelganger-protection": False}}):
            self.assertEqual(self.variables({"beacon": {}, "config": config}), [])


class Bootstrap(unittest.TestCase):
    NEXT = {"image": {"tag": "next"}, "replicas": 5}

    def test_the_job_is_no_hook_and_stays(self):
        [job] = Rendered({}).all("Job").values()
        self.assertNotIn("helm.sh/hook", job["metadata"]["annotations"])
        self.assertNotIn("ttlSecondsAfterFinished", job["spec"])

    def test_the_job_applies_a_policy_unless_that_is_unwanted(self):
        def has_policy(values):
            [container] = Rendered(values).spec("Job")["template"]["spec"]["containers"]
            [flag] = [word for word in container["args"] if word.startswith(("--policy", "--no-policy"))]
            return flag != "--no-policy"

        self.assertTrue(has_policy({}))
        self.assertFalse(has_policy({"bootstrap": {"policy": False}}))
        self.assertFalse(has_policy({"bootstrap": {"policy": False}, "clients": ["*"], "tls": OWN_SECRETS}))

    def test_the_policy_pins_the_fee_recipients(self) -> None:
        def validator(recipients: list[str]) -> dict[str, object]:
            rendered = Rendered({"bootstrap": {"feeRecipients": recipients}})
            return yaml.safe_load(rendered.all("ConfigMap")[NAME]["data"]["policy"])["roles"]["validator"]

        addresses = ["0x" + "11" * 20, "0x" + "ab" * 20]
        self.assertEqual(validator(addresses)["fee-recipients"], addresses)
        self.assertNotIn("fee-recipients", validator(["any"]))

    def test_only_a_new_cluster_on_a_public_network_needs_fee_recipients(self) -> None:
        unset = {"bootstrap": {"feeRecipients": []}}
        private = {"network": "", "networkFile": "CONFIG_NAME: x", "config": {"genesis-validators-root": "0x" + "12" * 32}}
        self.assertEqual(len(Rendered(unset | private).all("Job")), 1)
        self.assertEqual(Rendered(unset | {"clients": ["*"], "tls": OWN_SECRETS}, "--is-upgrade").all("Job"), {})

    def test_an_upgrade_forms_nothing(self):
        self.assertEqual(Rendered(self.NEXT, "--is-upgrade").all("Job"), {})

    def test_another_render_makes_no_second_job(self):
        self.assertEqual(Rendered(self.NEXT).all("Job").keys(), Rendered({}).all("Job").keys())

    def test_the_job_can_be_corrected_until_its_time_is_over(self):
        ahead = {"bootstrap": {"until": "2999-01-01T00:00:00Z"}}
        [first] = Rendered(ahead).all("Job")
        [corrected] = Rendered(ahead | self.NEXT).all("Job")
        self.assertNotEqual(first, corrected)

    def test_a_restore_runs_as_the_node_with_its_files(self):
        values = {"restore": ["--yes"], "replicas": 1, "bootstrap": {"enabled": False}}
        pod = Rendered(values).spec("StatefulSet")["template"]["spec"]
        [restore] = pod["initContainers"]
        self.assertEqual(restore["args"], ["cluster", "restore", "--config=$(CONSIGNER_CONFIG)", "--yes"])
        for part in ("image", "securityContext", "env", "volumeMounts"):
            self.assertEqual(restore[part], pod["containers"][0][part])

    def test_key_sources_are_taken_once_nothing_can_be_formed(self):
        source = {"config": {"keys": {"source": {"aws-secrets": {"enabled": True}}}}}
        for bootstrap in ({"until": "2020-01-01T00:00:00+01:00"}, {"enabled": False}):
            self.assertEqual(Rendered(source | {"bootstrap": bootstrap}).all("Job"), {})


class Security(unittest.TestCase):
    def test_pods_are_restricted(self):
        for name, rendered in variants():
            for kind in ("StatefulSet", "Job"):
                with self.subTest(name, kind=kind):
                    pod = rendered.spec(kind)["template"]["spec"]
                    self.assertIs(pod["securityContext"]["runAsNonRoot"], True)
                    self.assertEqual(pod["securityContext"]["seccompProfile"], {"type": "RuntimeDefault"})
                    self.assertIs(pod["automountServiceAccountToken"], False)
                    self.assertFalse(pod.keys() & {"hostNetwork", "hostPID", "hostIPC", "initContainers"})
                    for volume in pod["volumes"]:
                        self.assertLessEqual(volume.keys(), {"name", "configMap", "secret", "projected"})
                    [container] = pod["containers"]
                    self.assertEqual(container["securityContext"], RESTRICTED)

    def test_nodes_get_no_key_of_a_ca_or_a_caller_and_the_job_none_of_a_node(self):
        def keys(kind):
            return {secret for secret, key in projected(Rendered({}).spec(kind)["template"]) if key == "tls.key"}

        self.assertEqual(keys("StatefulSet"), {f"{NAME}-api", *(f"{NAME}-peer-{ordinal}" for ordinal in range(7))})
        self.assertEqual(keys("Job"), {f"{NAME}-admin-admin"})

    def test_the_peers_issuer_signs_nobody_else(self):
        for name in ("defaults", "five, Vault, an issuer"):
            rendered = Rendered(VARIANTS[name])
            issuers = {secret: found["spec"]["issuerRef"] for secret, found in rendered.all("Certificate").items()}
            signed = [secret for secret in issuers if issuers[secret] == issuers[f"{NAME}-peer-0"]]
            replicas = rendered.spec("StatefulSet")["replicas"]
            self.assertEqual(signed, [f"{NAME}-peer-{ordinal}" for ordinal in range(replicas)])

    def test_each_listener_has_a_policy_that_names_who_may_call(self):
        for name, rendered in variants():
            nodes = rendered.spec("StatefulSet")
            policies = rendered.all("NetworkPolicy")
            admitted = {}
            for port in nodes["template"]["spec"]["containers"][0]["ports"]:
                self.assertEqual(rendered.config(0)[port["name"]]["listen"], f"0.0.0.0:{port['containerPort']}", name)
                policy = policies[f"{NAME}-{port['name']}"]["spec"]
                self.assertEqual(policy["policyTypes"], ["Ingress"], name)
                for rule in policy.get("ingress", []):
                    self.assertEqual(rule["ports"], [{"port": port["containerPort"], "protocol": "TCP"}], name)
                    self.assertTrue(rule["from"], name)
                    admitted[port["containerPort"]] = rule["from"]
            self.assertEqual(admitted[9001], [{"podSelector": nodes["selector"]}], name)
            job = rendered.spec("Job")["template"]
            [endpoint] = [word for word in job["spec"]["containers"][0]["args"] if word.startswith("--endpoint")]
            job_port = int(endpoint.rsplit(":", 1)[1])
            self.assertIn({"podSelector": {"matchLabels": job["metadata"]["labels"]}}, admitted[job_port], name)

    def test_listeners_refuse_public_addresses_that_the_values_do_not_admit(self):
        def admits(section, address):
            return any(ip_address(address) in ip_network(network) for network in section["ip-allowlist"])

        for listener in ("api", "peer", "metrics"):
            self.assertTrue(admits(Rendered({}).config(0)[listener], "10.1.2.3"), listener)
            self.assertFalse(admits(Rendered({}).config(0)[listener], "192.0.2.1"), listener)

        everything = Rendered(VARIANTS["everything"]).config(0)
        self.assertTrue(admits(everything["token-door"], "192.0.2.1"))
        self.assertFalse(admits(everything["admin"], "192.0.2.1"))
        self.assertNotIn("ip-allowlist", everything["api"], "a load balancer's clients")
        self.assertNotIn("ip-allowlist", Rendered({"listenAddress": "[::]"}).config(0)["api"])

    def test_probes_are_admitted_unless_the_operator_has_written_the_allowlist(self):
        def variable(values):
            [container] = Rendered(values).spec("StatefulSet")["template"]["spec"]["containers"]
            return {found["name"]: found.get("value") for found in container["env"]}.get("CONSIGNER_METRICS_IP_ALLOWLIST")

        self.assertEqual(variable({}).split(","), [*Rendered({}).config(0)["metrics"]["ip-allowlist"], "$(HOST_IP)"])
        own = {"config": {"metrics": {"ip-allowlist": ["192.0.2.0/24"]}}}
        self.assertIsNone(variable(own))
        self.assertEqual(Rendered(own).config(0)["metrics"]["ip-allowlist"], ["192.0.2.0/24"])

    def test_a_rate_of_the_operator_replaces_the_default_as_a_whole(self):
        self.assertEqual(Rendered({}).config(0)["limits"], {"identity": {"per-second": 5000, "burst": 50000}})
        own = {"identity": {"per-second": 100}}
        self.assertEqual(Rendered({"config": {"limits": own}}).config(0)["limits"], own)

    def test_the_backup_is_restricted_and_may_call_the_admin_listener(self):
        rendered = Rendered(VARIANTS["everything"])
        pod = rendered.spec("CronJob")["jobTemplate"]["spec"]["template"]
        self.assertEqual(pod["spec"]["containers"][0]["securityContext"], RESTRICTED)
        [rule] = rendered.all("NetworkPolicy")[f"{NAME}-admin"]["spec"]["ingress"]
        self.assertIn({"podSelector": {"matchLabels": pod["metadata"]["labels"]}}, rule["from"])

    def test_the_certificate_of_the_backup_can_only_take_backups(self):
        def secret(rendered):
            [tls, *_] = rendered.spec("CronJob")["jobTemplate"]["spec"]["template"]["spec"]["volumes"]
            return tls["projected"]["sources"][-1]["secret"]["name"]

        rendered = Rendered({"backup": BACKUP})
        name = rendered.all("Certificate")[secret(rendered)]["spec"]["commonName"]
        policy = yaml.safe_load(rendered.all("ConfigMap")[NAME]["data"]["policy"])
        [[role]] = [client["roles"] for client in policy["clients"] if client["certificate"]["common-name"] == name]
        self.assertEqual(policy["roles"][role]["operations"], ["admin.backup"])
        self.assertNotIn(name, rendered.config(0)["api"]["admins"])

        own = OWN_SECRETS | {"secrets": OWN_SECRETS["secrets"] | {"backup": "nightly"}}
        self.assertEqual(secret(Rendered({"backup": BACKUP, "tls": own})), "nightly")
        for values in ({"backup": BACKUP | {"asAdmin": True}}, {"backup": BACKUP, "bootstrap": {"policy": False}}):
            self.assertEqual(secret(Rendered(values)), f"{NAME}-admin-admin")
