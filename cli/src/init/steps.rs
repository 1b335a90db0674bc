//! Prints what was written, and the commands that the operator should run next.

use super::holder::{Ca, Holder};
use super::plan::{Node, Plan, SEALING_KEY, Sealer};
use super::shared::{self, SETTINGS_FILE};
use super::texts::{HAPROXY_FILE, config_file, profile_file, uses_ipv6, word};
use crate::output;
use std::net::IpAddr;
use std::path::Path;

/// The script that runs the steps which hand out files.
pub(super) const HAND_OUT_SCRIPT: &str = "hand-out.sh";

pub(super) struct Steps<'a> {
    pub plan: &'a Plan,
    pub dir: &'a Path,
}

/// Prints a sentence and its commands.
fn step(sentence: &str, commands: impl IntoIterator<Item = String>) {
    output::line(&format!("\n{sentence}"));
    commands
        .into_iter()
        .for_each(|command| output::line(&format!("  {command}")));
}

impl Steps<'_> {
    /// Prints an overview of the directory. `until` is the expiry of the certificates, if any were
    /// issued.
    pub fn contents(&self, until: Option<String>) {
        let plan = self.plan;
        let row = |path: &str, what: &str| {
            vec![self.dir.join(path).display().to_string(), what.to_owned()]
        };
        let nodes = plan.nodes.iter().map(|node| {
            row(
                &node.name(),
                &format!("/etc/consigner of {}", node.host.authority()),
            )
        });
        let clients = plan.active_clients().map(|name| {
            row(
                &format!("clients/{name}"),
                "a validator client's certificate",
            )
        });

        let mut rows: Vec<_> = nodes.chain(clients).collect();
        rows.push(row(
            "admin",
            "the administrator's profile; identity.p12 is for a browser",
        ));
        rows.push(row("haproxy", "/etc/haproxy of the balancer"));
        rows.push(row(SETTINGS_FILE, "your own settings for all nodes"));
        rows.extend(
            (!plan.is_trial()).then(|| row(HAND_OUT_SCRIPT, "copies later changes to the hosts")),
        );
        rows.extend(
            until
                .as_ref()
                .map(|_| row("ca", "the CAs' keys; never copy them to a node")),
        );
        if matches!(plan.sealer, Sealer::Local) {
            rows.push(row(
                SEALING_KEY,
                "back it up: without it, validator keys and backups cannot be decrypted",
            ));
        }
        output::print_table(&["WRITTEN", "FOR"], rows);

        output::line("\nKeep the directory secret, and offline once the cluster runs.");
        if plan.has_policy {
            output::line(
                "Validator clients may sign duties, but no exits or deposits (admin/policy.yaml, --no-policy).",
            );
        }

        output::line(&format!(
            "Nodes take connections only from {} (--allow).",
            plan.allow.join(", ")
        ));
        if !uses_ipv6(plan)
            && plan
                .nodes
                .iter()
                .any(|node| node.host.own_address().is_none())
        {
            output::line(
                "They listen on IPv4 only. For hosts without it, give --allow an IPv6 network, such as fc00::/7.",
            );
        }

        if let Some(until) = until {
            output::line(&format!(
                "Certificates expire at {until}; `{}` renews them.",
                self.renew_command()
            ));
        }

        if plan.is_trial() {
            output::complain(
                "warning: nodes that share a machine fail together, so this cluster is only a trial",
            );
        }
    }

    pub fn have_signed(&self, holders: &[Holder]) {
        let requests = holders.iter().map(|holder| {
            let request = self.path(&holder.request_file());
            format!(
                "{request}, by the CA in {}",
                self.path(&holder.issuer.cert_file())
            )
        });
        step(
            "Have each request signed with its names and extensions, and save NAME.pem (leaf \
             first, then intermediate CAs)\nbeside NAME.csr. Put the CAs' certificates where this \
             list says; the nodes' CA should issue only node certificates.",
            requests,
        );
        step("Then put them into the folders:", [self.collect_command()]);
    }

    pub fn collect_command(&self) -> String {
        format!(
            "consigner init collect --dir {}",
            word(&self.dir.to_string_lossy())
        )
    }

    pub fn start(&self) {
        let plan = self.plan;
        if matches!(
            plan.sealer,
            Sealer::VaultTransit {
                has_token: false,
                ..
            }
        ) {
            step(
                "On each host, put VAULT_TOKEN=.. into /etc/consigner/environment, mode 0600.",
                [],
            );
        }

        let founders = plan.nodes.iter().filter(|node| !node.joins);
        step(
            "With Consigner installed on each host, start the nodes:",
            founders.flat_map(|node| self.install(node)),
        );

        let profile = self.profile();
        step(
            "Form the cluster, and import keys:",
            [
                format!("consigner cluster init {profile} --wait 2m"),
                format!(
                    "consigner keys import {profile} --from validator_keys --password-file password.txt"
                ),
            ],
        );

        self.start_balancer("Start HAProxy; this overwrites its haproxy.cfg", "restart");

        let url = plan.balancer.url();
        let check = plan.active_clients().next().map(|name| {
            let [ca, cert, key] =
                ["ca", "cert", "key"].map(|file| self.path(&format!("clients/{name}/{file}.pem")));
            let list = word(&format!("{url}/api/v1/eth2/publicKeys"));
            format!("curl --cacert {ca} --cert {cert} --key {key} {list}")
        });
        step(
            &format!("Validator clients call {url}, as this does:"),
            check,
        );
    }

    /// Prints how to deploy the new files of these holders to a running cluster.
    pub fn hand_out(&self, holders: &[Holder]) {
        let is_affected = |group: Ca| holders.iter().any(|holder| holder.issuer == group);

        if is_affected(Ca::Nodes) {
            step(
                "Running nodes load the new files without a restart, once these are in their folder tls.",
                self.tls_commands(),
            );
        }
        if is_affected(Ca::Clients) {
            self.update_balancer("Reload HAProxy", self.balancer_tls_commands());
        }
        if is_affected(Ca::Nodes) || is_affected(Ca::Clients) {
            self.offer_script("");
        }

        if is_affected(Ca::Clients) {
            step(
                &format!(
                    "Give each validator client its folder in {} again.",
                    self.path("clients")
                ),
                [],
            );
        }

        if is_affected(Ca::Admins) {
            let folders: Vec<String> = self
                .plan
                .active_admins()
                .map(|name| self.path(&self.plan.admin_folder(name)))
                .collect();
            step(
                &format!(
                    "Replace the copies of {}, in browsers too.",
                    folders.join(", ")
                ),
                [],
            );
        }
    }

    fn offer_script(&self, flags: &str) {
        if !self.plan.is_trial() {
            step(
                "This script runs those commands:",
                [format!("sh {}{flags}", self.path(HAND_OUT_SCRIPT))],
            );
        }
    }

    pub fn tls_commands(&self) -> Vec<String> {
        self.plan
            .nodes
            .iter()
            .filter(|node| !node.runs_in_folder)
            .map(|node| self.copy_tls(node))
            .collect()
    }

    pub fn balancer_tls_commands(&self) -> Vec<String> {
        self.balancer_commands("haproxy/consigner", "/etc/haproxy/", "reload")
    }

    pub fn hand_out_revocation_lists(&self) {
        step(
            "Running nodes refuse the certificates within seconds, once the lists are in their folder tls.",
            self.tls_commands(),
        );
        self.offer_script("");
    }

    pub fn move_to_new_master_key(&self) {
        let dir = word(&self.dir.to_string_lossy());
        step(
            "Put a copy of this directory, with the new key, into your safe. Then move the validator keys under the new key:",
            [
                format!("consigner keys rewrap {}", self.profile()),
                format!("consigner init update --dir {dir} --drop-old-master-keys"),
            ],
        );
    }

    /// Overwrites the files in place, so that they keep the owner and mode that `install.sh` gave
    /// them.
    fn copy_tls(&self, node: &Node) -> String {
        let files = format!("{}/*", self.path(&format!("{}/tls", node.name())));
        if node.host.is_loopback() {
            return format!("sudo cp {files} /etc/consigner/tls/");
        }
        format!(
            "scp {files} {}",
            word(&format!(
                "root@{}:/etc/consigner/tls/",
                node.host.bracketed()
            ))
        )
    }

    pub fn added_ca(&self, ca: Ca) {
        output::line(&format!(
            "The folders now trust both the old and the new {}' CA.",
            ca.name()
        ));
        self.hand_out_trust(ca);
        step(
            "Go on only once all of these have the new files, or they will refuse the new certificates:",
            [format!(
                "{} --switch-ca {}",
                self.renew_command(),
                ca.name()
            )],
        );
    }

    pub fn switched_ca(&self, ca: Ca) {
        step(
            "Go on only once all of these use the new certificates, or they will be shut out:",
            [format!("{} --drop-ca {}", self.renew_command(), ca.name())],
        );
    }

    pub fn dropped_ca(&self, ca: Ca) {
        output::line(&format!(
            "The folders now trust only the current {}' CA.",
            ca.name()
        ));
        self.hand_out_trust(ca);
    }

    fn hand_out_trust(&self, ca: Ca) {
        let mut holders = Holder::all(self.plan);
        holders.retain(|holder| holder.copy_of(ca).is_some());
        self.hand_out(&holders);
    }

    fn renew_command(&self) -> String {
        format!(
            "consigner init renew --dir {}",
            word(&self.dir.to_string_lossy())
        )
    }

    pub fn admit_client(&self, name: &str) {
        self.admit(name, &format!("clients/{name}"), "validator", "api.clients");
    }

    pub fn admit_admin(&self, name: &str) {
        self.admit(
            name,
            &self.plan.admin_folder(name),
            self.plan.role_of_admin(name),
            "api.admins",
        );
    }

    fn admit(&self, name: &str, folder: &str, role: &str, setting: &str) {
        output::line(&format!("Wrote {}.", self.path(folder)));

        if shared::admits_by_policy(self.plan) {
            let command = format!(
                "consigner policy apply {} --grant {name}={role}",
                self.profile()
            );
            return step(
                "If the cluster is formed already, give it this role or another one:",
                [command],
            );
        }

        step(
            &format!(
                "The nodes' folders now have {name} in {setting}. `consigner init update` prints how to hand them out.\n\
                 If a policy is applied, give it a role there: consigner policy apply --grant {name}=ROLE"
            ),
            [],
        );
    }

    /// Prints how to join a new node. `outside` is its address, if that is not yet on the other
    /// nodes' allowlist.
    pub fn join(&self, node: &Node, replaces: Option<u64>, outside: Option<IpAddr>) {
        output::line(&format!(
            "Wrote {}, with the settings of {}. It lacks what you have changed directly on the other nodes.",
            self.path(&node.name()),
            self.path(SETTINGS_FILE)
        ));

        if let Some(address) = outside {
            let others = self.plan.nodes.iter().filter(|other| other.id != node.id);
            step(
                &format!(
                    "The other nodes do not admit {address} yet. Give them their new files, one by one:"
                ),
                others.flat_map(|other| self.restart(other)),
            );
        }

        if let Some(old) = replaces {
            step(
                &format!(
                    "Stop node {old} for good. On its machine, move /etc/consigner and the data away."
                ),
                [],
            );
        }

        step(
            "With Consigner installed on its host, start the node and let it join:",
            self.join_commands(node, replaces),
        );
        self.start_balancer("Tell HAProxy", "reload");
    }

    fn join_commands(&self, node: &Node, replaces: Option<u64>) -> Vec<String> {
        let Node { id, host, .. } = node;
        let profile = self.profile();
        let token = self.path(&format!("{}/join-token", node.name()));
        let change = replaces.map_or_else(
            || format!("add --id {id}"),
            |old| format!("replace --id {old} --with {id}"),
        );

        let mut commands = vec![format!(
            "consigner cluster join-token {profile} --id {id} --to {token}"
        )];
        commands.extend(self.install(node));
        commands.push(format!(
            "consigner cluster {change} {profile} --peer-addr {} --wait 2m",
            word(&host.peer_addr())
        ));
        commands
    }

    pub fn remove(&self, ids: &[u64]) {
        self.start_balancer("Take the nodes out of HAProxy", "reload");
        let commands = ids
            .iter()
            .map(|id| format!("consigner cluster remove {} --id {id}", self.profile()));
        step("Then remove them from the cluster:", commands);

        let folders: Vec<String> = ids
            .iter()
            .map(|id| self.path(&format!("node{id}")))
            .collect();
        step(
            &format!(
                "Stop them, erase their disks, and delete {}, which hold their keys.",
                folders.join(", ")
            ),
            [],
        );
    }

    pub fn withdraw(&self, names: &[String]) {
        let commands = names.iter().map(|name| {
            format!(
                "consigner policy apply {} --withdraw {name}",
                self.profile()
            )
        });
        step(
            "If the cluster has a policy, this shuts them out at once:",
            commands,
        );
    }

    pub fn restart_nodes(&self) {
        output::line("The folders are up to date.");
        step(
            "Give each node its folder and restart it. Stop at the first command that fails. If a node is not ready because\n\
             of its present settings, begin with that one, and leave out the wait before it.",
            self.restart_commands(),
        );
        self.offer_script(" --restart");
    }

    pub fn restart_commands(&self) -> Vec<String> {
        self.plan
            .nodes
            .iter()
            .flat_map(|node| self.restart(node))
            .chain([self.wait_for_members()])
            .collect()
    }

    /// The commands that wait until all members are ready, and then restart `node` with its new
    /// files.
    fn restart(&self, node: &Node) -> Vec<String> {
        let mut commands = vec![self.wait_for_members()];
        if node.runs_in_folder {
            commands.push(format!("# stop {}, and start it again", node.name()));
            return commands;
        }

        commands.extend(self.run_installer(node, " --update"));
        commands
    }

    fn wait_for_members(&self) -> String {
        format!("consigner cluster status {} --wait 2m", self.profile())
    }

    pub fn restore(&self, old_dir: &Path) {
        let Some((first, others)) = self.plan.nodes.split_first() else {
            return;
        };

        output::line(&format!(
            "Wrote {}, for the new cluster {}.",
            self.dir.display(),
            self.plan.cluster_id
        ));

        step(
            "Stop every old node for good: two clusters with the same keys get them slashed. On \
             a host that is used again,\nmove /etc/consigner and the contents of \
             /var/lib/consigner away. Keep the old disks until the new cluster is signing.",
            [],
        );

        step(
            "With Consigner installed on each host, restore the first node. Fill in your backup \
             and its passphrase file, and\nadd every other source that is left (consigner cluster \
             restore --help). The backup's policy comes back with\nevery client that it allowed: \
             if you have revoked access since, pass the current policy with --policy.",
            self.restore_commands(first),
        );

        step("Wait until it is ready:", [self.wait_for_members()]);
        self.start_balancer("Tell HAProxy", "restart");
        if !others.is_empty() {
            step(
                "Let the other nodes join:",
                others
                    .iter()
                    .flat_map(|node| self.join_commands(node, None)),
            );
        }

        step(
            &format!(
                "Restart the sidecars, take a new backup, and delete {}.",
                old_dir.display()
            ),
            [],
        );
    }

    fn restore_commands(&self, node: &Node) -> Vec<String> {
        let sources = "--backup BACKUP --passphrase-file PASSPHRASE --resume-at-epoch now";
        if node.runs_in_folder || node.host.is_loopback() {
            let sudo = if node.runs_in_folder { "" } else { "sudo " };
            let restore = format!(
                "{sudo}consigner cluster restore --config {} {sources}",
                self.path(&config_file(node))
            );
            return [vec![restore], self.install(node)].concat();
        }

        let name = node.name();
        let host = &node.host.name;
        vec![
            format!(
                "scp -r {} BACKUP PASSPHRASE {}",
                self.path(&name),
                word(&format!("root@{}:", node.host.bracketed()))
            ),
            format!(
                "ssh -t root@{host} consigner cluster restore --config {} {sources}",
                config_file(node)
            ),
            format!("ssh root@{host} 'rm PASSPHRASE && sh {name}/install.sh'"),
        ]
    }

    fn install(&self, node: &Node) -> Vec<String> {
        if node.runs_in_folder {
            let log = self.path(&format!("{}/log", node.name()));
            return vec![format!(
                "consigner run --config {} 2>>{log} &",
                self.path(&config_file(node))
            )];
        }
        self.run_installer(node, "")
    }

    fn run_installer(&self, node: &Node, flags: &str) -> Vec<String> {
        let name = node.name();
        if node.host.is_loopback() {
            return vec![format!(
                "sudo sh {}{flags}",
                self.path(&format!("{name}/install.sh"))
            )];
        }
        vec![
            format!(
                "scp -r {} {}",
                self.path(&name),
                word(&format!("root@{}:", node.host.bracketed()))
            ),
            format!("ssh root@{} sh {name}/install.sh{flags}", node.host.name),
        ]
    }

    fn start_balancer(&self, sentence: &str, verb: &str) {
        self.update_balancer(sentence, self.balancer_commands("haproxy", "/etc/", verb));
    }

    fn update_balancer(&self, sentence: &str, commands: Vec<String>) {
        if self.plan.nodes.iter().all(|node| node.runs_in_folder) {
            step(
                "Start HAProxy, or restart it:",
                [format!("haproxy -f {} &", self.path(HAPROXY_FILE))],
            );
        } else if self.plan.balancer.is_loopback() {
            step(
                &format!("{sentence} (on each validator client's machine):"),
                commands,
            );
        } else {
            step(&format!("{sentence}:"), commands);
        }
    }

    fn balancer_commands(&self, folder: &str, target: &str, verb: &str) -> Vec<String> {
        let balancer = &self.plan.balancer;
        let folder = self.path(folder);
        if balancer.is_loopback() {
            return vec![
                format!("sudo cp -r {folder} {target}"),
                format!("sudo systemctl {verb} haproxy"),
            ];
        }

        let target = word(&format!("root@{}:{target}", balancer.bracketed()));
        vec![
            format!("scp -r {folder} {target}"),
            format!("ssh root@{} systemctl {verb} haproxy", balancer.name),
        ]
    }

    fn profile(&self) -> String {
        format!(
            "--profile {}",
            self.path(&profile_file(self.plan, self.plan.first_admin()))
        )
    }

    fn path(&self, file: &str) -> String {
        word(&self.dir.join(file).to_string_lossy())
    }
}
