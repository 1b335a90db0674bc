//! Prints what was written, and the commands that the operator should run next.
//!
//! Nothing here runs a command. The next one is usually `consigner apply`. That cannot manage nodes
//! which run in their folders, so a trial cluster or a stand-in gets every step spelled out.

mod clients;

use crate::output::{self, shell_word};
use consigner_directory::backups;
use consigner_directory::goal::BACKUP_PASSPHRASE;
use consigner_directory::host::Host;
use consigner_directory::plan::{Node, Plan, SEALING_KEY, Sealer};
use consigner_directory::principal::{Ca, Principal};
use consigner_directory::shared::{self, SETTINGS_FILE};
use consigner_directory::texts::{config_file, profile_file, uses_ipv6};
use consigner_hosts::remote::{PRINTED_SCP, PRINTED_SSH};
use consigner_rules::threshold::threshold;
use std::net::IpAddr;
use std::path::Path;

const KEYSTORE_FLAGS: &str = "--from validator_keys --password-file password.txt";

/// The instructions for one directory.
pub(super) struct Steps<'a> {
    pub plan: &'a Plan,
    pub dir: &'a Path,
}

/// Prints a sentence and its commands.
pub(super) fn print_step(sentence: &str, commands: impl IntoIterator<Item = String>) {
    output::line(&format!("\n{sentence}"));
    for command in commands {
        output::line(&format!("  {command}"));
    }
}

/// A path on `host` as `scp` takes it, quoted for a shell. An empty path is root's home.
fn scp_target(host: &Host, path: &str) -> String {
    shell_word(&format!("root@{}:{path}", host.bracketed()))
}

impl Steps<'_> {
    /// Prints an overview of a new directory. `expiry` is that of the certificates, if any were
    /// issued.
    pub fn print_overview(&self, expiry: Option<String>) {
        let plan = self.plan;
        self.print_files(expiry.is_some());

        output::line(
            "\nKeep the directory secret, on an administrator's machine, and a copy of it offline.",
        );
        if plan.has_threshold_keys {
            let count = plan.nodes.len();
            output::line(&format!(
                "Each key is split, and {} of the {count} hosts sign. Keep your keystores or mnemonic: no backup has the\n\
                 keys, and you need them to replace a host. Never copy an administrator's folder to a host.",
                threshold(count)
            ));
        }
        if plan.has_policy {
            output::line(if plan.has_threshold_keys {
                "Validator clients may sign duties. To exit a validator, list it in keys.threshold.exits of shared.yaml,\n\
                 and use `consigner keys exit`."
            } else {
                "Validator clients may sign duties, but no exits or deposits. To exit a validator, use `consigner keys exit`."
            });
            if plan.fee_recipients.is_empty() {
                output::line(
                    "They may direct builders' payments to any address (--fee-recipient).",
                );
            }
        }

        if plan.daily_backups().is_some() {
            output::line(
                "`consigner apply` starts daily backups on its own machine, in /var/lib/consigner-backup.",
            );
        } else if let Some(obstacle) = backups::obstacle(plan).filter(|_| !plan.is_trial()) {
            output::line(&format!("There are no daily backups: {obstacle}."));
        }

        output::line(&format!(
            "Nodes accept connections only from {} (--allow).",
            plan.allow.join(", ")
        ));
        if !uses_ipv6(plan)
            && plan
                .nodes
                .iter()
                .any(|node| node.host.listen_ip().is_none())
        {
            output::line(
                "They listen on IPv4 only. For hosts without IPv4, give --allow an IPv6 network, such as fc00::/7.",
            );
        }

        if let Some(expiry) = expiry {
            output::line(&format!(
                "Certificates expire at {expiry}; `{}` renews them.",
                self.renew_command()
            ));
        }

        if plan.is_trial() {
            output::stderr_line(
                "warning: nodes that share a machine fail together, so this cluster is only a trial",
            );
        }
    }

    fn print_files(&self, has_own_cas: bool) {
        let plan = self.plan;
        let mut rows = Vec::new();
        let mut add_row = |path: &str, purpose: &str| {
            rows.push(vec![
                self.dir.join(path).display().to_string(),
                purpose.to_owned(),
            ]);
        };

        for node in &plan.nodes {
            add_row(
                &node.name(),
                &format!("/etc/consigner of {}", node.host.authority()),
            );
        }
        for name in plan.active_clients() {
            add_row(
                &format!("clients/{name}"),
                "a validator client's machine: its certificate, and the sidecar's files",
            );
        }

        add_row(
            "admin",
            "the administrator's profile; give a browser only a viewer's certificate",
        );
        add_row(
            "haproxy",
            "/etc/haproxy, if you use a balancer instead of sidecars",
        );
        add_row(SETTINGS_FILE, "your own settings for all nodes");

        if has_own_cas {
            add_row("ca", "the CAs' keys; never copy them to a node");
        }
        if matches!(plan.sealer, Sealer::Local) {
            add_row(
                SEALING_KEY,
                "back it up: without it, validator keys and backups cannot be decrypted",
            );
        }

        if plan.daily_backups().is_some() {
            add_row(BACKUP_PASSPHRASE, "the passphrase of the daily backups");
        }

        output::print_table(&["WRITTEN", "FOR"], rows);
    }

    /// Prints what follows once the daily backups have got an administrator, or have lost it.
    pub fn print_changed_backups(&self) {
        let Some(name) = self.plan.daily_backups() else {
            return print_step(
                "There are no more daily backups, until `consigner init update --daily-backups`. Stop their timer:",
                ["sudo systemctl disable --now consigner-backup.timer".to_owned()],
            );
        };

        if self.plan.days.is_none() {
            self.print_sign_requests(&[Principal::admin(self.plan, name)]);
        }
        self.print_admit_admin(name);
    }

    /// Prints how to get these principals' certificates from the operator's own CA.
    pub fn print_sign_requests(&self, principals: &[Principal]) {
        let requests = principals.iter().map(|principal| {
            let request = self.quoted_path(&principal.request_file());
            format!(
                "{request}, by the CA in {}",
                self.quoted_path(&principal.issuer.cert_file())
            )
        });
        print_step(
            "Have each request signed with its names and extensions, and save NAME.pem (leaf \
             first, then intermediate CAs)\nbeside NAME.csr. Put the CAs' certificates where this \
             list says; the nodes' CA should issue only node certificates.",
            requests,
        );
        print_step("Then put them into the folders:", [self.collect_command()]);
    }

    pub fn collect_command(&self) -> String {
        format!("consigner init collect --dir {}", self.quoted_dir())
    }

    /// Prints how to start a new cluster, its sidecars and its balancer.
    pub fn print_start_cluster(&self) {
        let plan = self.plan;
        if matches!(
            plan.sealer,
            Sealer::VaultTransit {
                has_token: false,
                ..
            }
        ) {
            print_step(
                "On each host, put VAULT_TOKEN=.. into /etc/consigner/environment, mode 0600.",
                [],
            );
        }

        if !plan.is_trial() {
            return print_step(
                "Install the cluster, and import keys:",
                [
                    format!("{} --package consigner_*.deb", self.apply_command()),
                    self.keys_command("import"),
                ],
            );
        }

        let initial_members = plan.nodes.iter().filter(|node| !node.joins);
        print_step(
            "With Consigner installed on each host, start the nodes:",
            initial_members.flat_map(|node| self.install_commands(node)),
        );

        let profile = self.profile_flag();
        print_step(
            "Form the cluster, and import keys:",
            [
                format!("consigner cluster init {profile} --wait 2m"),
                self.keys_command("import"),
            ],
        );

        for name in plan.active_clients() {
            self.print_start_sidecar(name);
        }

        self.print_deploy_balancer(
            "For clients without a sidecar, start HAProxy; this overwrites its haproxy.cfg",
            "restart",
        );

        let url = plan.balancer.url();
        let check = plan.active_clients().next().map(|name| {
            let [ca, cert, key] = ["ca", "cert", "key"]
                .map(|file| self.quoted_path(&format!("clients/{name}/{file}.pem")));
            let keys_url = shell_word(&format!("{url}/api/v1/eth2/publicKeys"));
            format!("curl --cacert {ca} --cert {cert} --key {key} {keys_url}")
        });
        print_step(
            &format!("Clients without a sidecar call {url}. To test that address:"),
            check,
        );
    }

    /// Prints how to deploy the new files of these principals to a running cluster.
    pub fn print_hand_out(&self, principals: &[Principal]) {
        let is_affected = |group: Ca| principals.iter().any(|principal| principal.issuer == group);

        if self.plan.is_trial() {
            self.print_hand_out_by_hand(is_affected(Ca::Nodes), is_affected(Ca::Clients));
        } else {
            self.print_apply();
        }
        if is_affected(Ca::Clients) {
            self.print_other_clients();
        }

        if is_affected(Ca::Admins) {
            let folders: Vec<String> = self
                .plan
                .active_admins()
                .map(|name| self.quoted_path(&self.plan.admin_folder(name)))
                .collect();
            print_step(
                &format!(
                    "Replace the copies of {}, in browsers too.",
                    folders.join(", ")
                ),
                [],
            );
        }
    }

    fn print_hand_out_by_hand(&self, to_nodes: bool, to_clients: bool) {
        if to_nodes {
            print_step(
                "Running nodes load the new files without a restart, once the files are in each \
                 node's tls folder.",
                self.tls_commands(),
            );
        }
        if to_clients {
            self.print_balancer_step(
                "If you use HAProxy, reload it",
                self.balancer_tls_commands(),
            );
        }
        if to_nodes || to_clients {
            self.print_known_sidecars();
        }
    }

    pub fn print_apply(&self) {
        print_step("Bring this to the machines:", [self.apply_command()]);
    }

    /// Prints what follows a change of the nodes.
    pub fn print_apply_with_repair(&self) {
        print_step(
            "Carry this out. If a host lacks Consigner, add --package FILE.",
            [self.apply_command()],
        );
    }

    pub(super) fn apply_command(&self) -> String {
        format!("consigner apply --dir {}", self.quoted_dir())
    }

    /// The commands that copy each node's `tls` folder to its host. A node that runs in its folder
    /// needs no copy.
    pub fn tls_commands(&self) -> Vec<String> {
        self.plan
            .nodes
            .iter()
            .filter(|node| !node.runs_in_folder)
            .map(|node| self.copy_tls_command(node))
            .collect()
    }

    pub fn balancer_tls_commands(&self) -> Vec<String> {
        self.balancer_commands("haproxy/consigner", "/etc/haproxy/", "reload")
    }

    pub fn print_hand_out_revocation_lists(&self) {
        print_step(
            "Running nodes reject the revoked certificates within seconds, once the revocation \
             lists are in each node's tls folder.",
            self.tls_commands(),
        );
    }

    pub fn print_rewrap(&self) {
        let dir = self.quoted_dir();
        print_step(
            "Put a copy of this directory, with the new key, into your safe. Then rewrap the \
             validator keys with the new master key:",
            [
                format!("consigner keys rewrap {}", self.profile_flag()),
                format!("consigner init update --dir {dir} --drop-old-master-keys"),
            ],
        );
    }

    /// Overwrites the files in place, so that they keep the owner and mode that `install.sh` gave
    /// them.
    fn copy_tls_command(&self, node: &Node) -> String {
        let files = format!("{}/*", self.quoted_path(&format!("{}/tls", node.name())));
        if node.host.is_loopback() {
            return format!("sudo cp {files} /etc/consigner/tls/");
        }
        format!(
            "{PRINTED_SCP} {files} {}",
            scp_target(&node.host, "/etc/consigner/tls/")
        )
    }

    /// Prints what follows `--add-ca`.
    pub fn print_added_ca(&self, ca: Ca) {
        output::line(&format!(
            "The folders now trust both the old and the new {}' CA.",
            ca.name()
        ));
        self.print_hand_out_trusted_cas(ca);
        print_step(
            "Continue only when everyone listed above has the new files, or they will refuse the new certificates:",
            [format!(
                "{} --switch-ca {}",
                self.renew_command(),
                ca.name()
            )],
        );
    }

    /// Prints what follows `--switch-ca`.
    pub fn print_switched_ca(&self, ca: Ca) {
        print_step(
            "Continue only when everyone listed above uses the new certificates, or they will be locked out:",
            [format!("{} --drop-ca {}", self.renew_command(), ca.name())],
        );
    }

    /// Prints what follows `--drop-ca`.
    pub fn print_dropped_ca(&self, ca: Ca) {
        output::line(&format!(
            "The folders now trust only the current {}' CA.",
            ca.name()
        ));
        self.print_hand_out_trusted_cas(ca);
    }

    fn print_hand_out_trusted_cas(&self, ca: Ca) {
        let mut principals = Principal::all(self.plan);
        principals.retain(|principal| principal.trust_file_for(ca).is_some());
        self.print_hand_out(&principals);
    }

    fn renew_command(&self) -> String {
        format!("consigner init renew --dir {}", self.quoted_dir())
    }

    pub fn print_admit_client(&self, name: &str) {
        // A certificate with that role's name is not meant for duties.
        let role = if name == "exits" { name } else { "validator" };
        self.print_admit(name, &format!("clients/{name}"), role, "api.clients");
        if self.plan.client_hosts.contains_key(name) {
            self.print_start_sidecar(name);
        }
    }

    pub fn print_admit_admin(&self, name: &str) {
        self.print_admit(
            name,
            &self.plan.admin_folder(name),
            self.plan.role_of_admin(name),
            "api.admins",
        );
    }

    /// Prints how to give a new client or administrator access: with `role` if the policy decides,
    /// or else through the list in `setting`.
    fn print_admit(&self, name: &str, folder: &str, role: &str, setting: &str) {
        output::line(&format!("Wrote {}.", self.quoted_path(folder)));

        if shared::admits_by_policy(self.plan) {
            let command = format!(
                "consigner policy apply {} --grant {name}={role}",
                self.profile_flag()
            );
            return print_step(
                "If the cluster is already formed, grant the new certificate this role or \
                 another one:",
                [command],
            );
        }

        let next = if self.plan.is_trial() {
            "`consigner init update` prints how to hand them out".to_owned()
        } else {
            format!("`{}` hands them out", self.apply_command())
        };
        print_step(
            &format!(
                "The nodes' folders now have {name} in {setting}. {next}.\nIf the cluster has a \
                 policy, also grant a role in it: consigner policy apply --grant {name}=ROLE"
            ),
            [],
        );
    }

    /// Prints how to join a new node. `unlisted_address` is its address, if that is not yet on the
    /// other nodes' allowlist.
    pub fn print_join(&self, node: &Node, replaces: Option<u64>, unlisted_address: Option<IpAddr>) {
        output::line(&format!(
            "Wrote {}, with the settings of {}. Changes that you made directly on the other nodes are not included.",
            self.quoted_path(&node.name()),
            self.quoted_path(SETTINGS_FILE)
        ));

        if !self.plan.is_trial() {
            return self.print_apply_with_repair();
        }

        if let Some(address) = unlisted_address {
            let others = self.plan.nodes.iter().filter(|other| other.id != node.id);
            print_step(
                &format!(
                    "The other nodes' IP allowlists do not include {address} yet. Update those \
                     nodes one at a time:"
                ),
                others.flat_map(|other| self.restart_node_commands(other)),
            );
        }

        if let Some(old) = replaces {
            print_step(
                &format!(
                    "Stop node {old} for good, and its keyholder if that has a unit of its own. On its \
                     machine,\nmove /etc/consigner and the data away."
                ),
                [],
            );
        }

        print_step(
            "With Consigner installed on its host, start the node and let it join:",
            self.join_commands(node, replaces),
        );
        self.print_new_holders();
        self.print_update_sidecars();
        self.print_update_balancer();
    }

    /// Adds the keystores for a trial, whose restore gathers no shares.
    fn with_keystores(&self, command: String) -> String {
        if self.plan.has_threshold_keys && self.plan.is_trial() {
            return format!("{command} {KEYSTORE_FLAGS}");
        }
        command
    }

    /// Prints what threshold keys need after a change of members.
    fn print_new_holders(&self) {
        if self.plan.has_threshold_keys {
            print_step(
                "Repair the keys, before any other change of members or restart. Only then do exactly these hosts have shares.\n\
                 Replace every copy of an administrator's folder too.",
                [self.keys_command("repair")],
            );
        }
    }

    pub fn print_threshold_admins(&self) {
        let names: Vec<_> = self.plan.threshold_admins().into_iter().cloned().collect();
        output::line(&format!(
            "\nWho may import and delete threshold keys does not follow the policy. The hosts learn the new list ({})\n\
             only when you hand out the folders and restart the nodes.",
            names.join(", ")
        ));
    }

    /// Prints what follows `update --threshold`, once the nodes are restarted.
    pub fn print_split_keys(&self, admins: &[Principal]) {
        if self.plan.days.is_none() {
            self.print_sign_requests(admins);
        }
        self.print_hand_out(admins);

        print_step(
            "The cluster's present keys stay whole, and keep signing. This splits each one whose keystore it can open, and\n\
             names the others. Each validator misses about an epoch. When all are split, take a new backup, and erase the\n\
             old backups and disks.",
            [format!("{} --split", self.keys_command("repair"))],
        );
    }

    fn keys_command(&self, verb: &str) -> String {
        format!(
            "consigner keys {verb} {} {KEYSTORE_FLAGS}",
            self.profile_flag()
        )
    }

    fn join_commands(&self, node: &Node, replaces: Option<u64>) -> Vec<String> {
        let Node { id, host, .. } = node;
        let profile = self.profile_flag();
        let token = self.quoted_path(&format!("{}/join-token", node.name()));
        let change = replaces.map_or_else(
            || format!("add --id {id}"),
            |old| format!("replace --id {old} --with {id}"),
        );

        let mut commands = vec![format!(
            "consigner cluster join-token {profile} --id {id} --to {token}"
        )];
        commands.extend(self.install_commands(node));
        commands.push(format!(
            "consigner cluster {change} {profile} --peer-addr {} --wait 2m",
            shell_word(&host.peer_addr())
        ));
        commands
    }

    /// Prints how to take these nodes out of the running cluster.
    pub fn print_remove(&self, ids: &[u64]) {
        self.print_deploy_balancer("If you use HAProxy, take the nodes out of it", "reload");
        let commands = ids
            .iter()
            .map(|id| format!("consigner cluster remove {} --id {id}", self.profile_flag()));
        print_step("Then remove them from the cluster:", commands);
        self.print_new_holders();
        self.print_update_sidecars();

        let folders: Vec<String> = ids
            .iter()
            .map(|id| self.quoted_path(&format!("node{id}")))
            .collect();
        print_step(
            &format!(
                "Stop them and erase their disks. Also delete their folders, which hold their \
                 keys: {}",
                folders.join(", ")
            ),
            [],
        );
    }

    /// Prints how to withdraw the roles of retired clients and administrators.
    pub fn print_withdraw(&self, names: &[String]) {
        let commands = names.iter().map(|name| {
            format!(
                "consigner policy apply {} --withdraw {name}",
                self.profile_flag()
            )
        });
        print_step(
            "If the cluster has a policy, this withdraws their access at once:",
            commands,
        );
    }

    pub fn print_restart_nodes(&self) {
        output::line("The folders are up to date.");
        if !self.plan.is_trial() {
            return self.print_apply();
        }
        print_step(
            "Give each node its folder and restart it. Stop at the first command that fails. If a node is not ready because\n\
             of its current settings, begin with that node, and skip the `cluster status` before it.",
            self.restart_commands(),
        );
    }

    pub fn restart_commands(&self) -> Vec<String> {
        self.plan
            .nodes
            .iter()
            .flat_map(|node| self.restart_node_commands(node))
            .chain([self.wait_command()])
            .collect()
    }

    /// The commands that wait until all members are ready, and then restart `node` with its new
    /// files.
    fn restart_node_commands(&self, node: &Node) -> Vec<String> {
        let mut commands = vec![self.wait_command()];
        if node.runs_in_folder {
            commands.push(format!("# stop {}, and start it again", node.name()));
            return commands;
        }

        commands.extend(self.installer_commands(&node.name(), &node.host, " --update"));
        commands
    }

    fn wait_command(&self) -> String {
        format!("consigner cluster status {} --wait 2m", self.profile_flag())
    }

    /// Prints how to restore the cluster of this new directory.
    pub fn print_restore(&self) {
        output::line(&format!(
            "Wrote {}, for the new cluster {}.",
            self.dir.display(),
            self.plan.cluster_id
        ));

        if self.plan.has_mixed_places() {
            return output::line(
                "Only some of its nodes run in their folders, so restore it by hand (docs/reference/recovery.md#restore-by-hand).",
            );
        }
        let what = if self.plan.is_trial() {
            "Stop the old nodes. This command then restores the cluster"
        } else {
            "This command stops the old nodes, and restores the cluster"
        };
        print_step(
            &format!(
                "{what}. It says what it will do, and asks first. Name the keys\n\
                 that may sign elsewhere by now with --deleted; --help has the other options."
            ),
            [format!(
                "{} --backup BACKUP --passphrase-file PASSPHRASE",
                self.with_keystores(format!("consigner restore --dir {}", self.quoted_dir()))
            )],
        );
    }

    /// The commands that install a new node and start it.
    fn install_commands(&self, node: &Node) -> Vec<String> {
        if node.runs_in_folder {
            let log = self.quoted_path(&format!("{}/log", node.name()));
            return vec![format!(
                "consigner run --config {} 2>>{log} &",
                self.quoted_path(&config_file(node))
            )];
        }
        self.installer_commands(&node.name(), &node.host, "")
    }

    /// The commands that copy a folder to its host, and run its `install.sh` there.
    fn installer_commands(&self, folder: &str, host: &Host, flags: &str) -> Vec<String> {
        if host.is_loopback() {
            return vec![format!(
                "sudo sh {}{flags}",
                self.quoted_path(&format!("{folder}/install.sh"))
            )];
        }
        let name = folder.rsplit_once('/').map_or(folder, |(_, name)| name);
        vec![
            format!(
                "{PRINTED_SCP} -r {} {}",
                self.quoted_path(folder),
                scp_target(host, "")
            ),
            format!(
                "{PRINTED_SSH} root@{} sh {name}/install.sh{flags}",
                host.name
            ),
        ]
    }

    fn profile_flag(&self) -> String {
        format!(
            "--profile {}",
            self.quoted_path(&profile_file(self.plan, self.plan.first_admin()))
        )
    }

    pub(super) fn quoted_dir(&self) -> String {
        shell_word(&self.dir.to_string_lossy())
    }

    /// The path of a file in the directory, quoted for a shell.
    pub(super) fn quoted_path(&self, file: &str) -> String {
        shell_word(&self.dir.join(file).to_string_lossy())
    }
}
