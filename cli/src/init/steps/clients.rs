//! The steps for what stands between the clients and the nodes: sidecars and HAProxy.

use super::{Steps, print_step, scp_target};
use consigner_directory::texts::{HAPROXY_FILE, client_profile_file};
use consigner_hosts::remote::{PRINTED_SCP, PRINTED_SSH};

impl Steps<'_> {
    pub fn print_start_sidecar(&self, name: &str) {
        let Some(host) = self.plan.client_hosts.get(name) else {
            let profile = self.quoted_path(&client_profile_file(name));
            return print_step(
                &format!("`consigner connect --profile {profile}` runs the sidecar of {name}."),
                [],
            );
        };
        let commands = if self.plan.is_trial() {
            self.installer_commands(&format!("clients/{name}"), host, "")
        } else {
            vec![self.apply_command()]
        };
        print_step(
            &format!(
                "Start the sidecar of {name}, which serves it at http://127.0.0.1:9900. Its host \
                 needs the package too."
            ),
            commands,
        );
    }

    pub fn sidecar_commands(&self) -> Vec<String> {
        self.plan
            .sidecars()
            .flat_map(|(name, host)| {
                self.installer_commands(&format!("clients/{name}"), host, " --update")
            })
            .collect()
    }

    pub fn print_update_sidecars(&self) {
        self.print_known_sidecars();
        self.print_other_clients();
    }

    pub(super) fn print_known_sidecars(&self) {
        if self.plan.sidecars().next().is_some() {
            print_step("Give the sidecars their folders:", self.sidecar_commands());
        }
    }

    pub(super) fn print_other_clients(&self) {
        let others = self.plan.clients_without_host();
        let folders: Vec<_> = others
            .map(|name| self.quoted_path(&format!("clients/{name}")))
            .collect();
        if !folders.is_empty() {
            print_step(
                &format!(
                    "Give these folders to their clients again, and reload their sidecars: {}",
                    folders.join(", ")
                ),
                [],
            );
        }
    }

    pub fn print_update_balancer(&self) {
        self.print_deploy_balancer(
            "If you use HAProxy, give it its new configuration",
            "reload",
        );
    }

    /// Prints how to copy the balancer's whole folder, and then `restart` or `reload` HAProxy.
    pub(super) fn print_deploy_balancer(&self, sentence: &str, systemctl_action: &str) {
        self.print_balancer_step(
            sentence,
            self.balancer_commands("haproxy", "/etc/", systemctl_action),
        );
    }

    /// Prints a step for the balancer. If all nodes run in their folders, so does HAProxy, and a
    /// plain start takes the place of `sentence` and `commands`.
    pub(super) fn print_balancer_step(&self, sentence: &str, commands: Vec<String>) {
        if self.plan.nodes.iter().all(|node| node.runs_in_folder) {
            print_step(
                "If you use HAProxy, start or restart it:",
                [format!("haproxy -f {} &", self.quoted_path(HAPROXY_FILE))],
            );
        } else if self.plan.balancer.is_loopback() {
            print_step(
                &format!("{sentence} (on each validator client's machine):"),
                commands,
            );
        } else {
            print_step(&format!("{sentence}:"), commands);
        }
    }

    pub(super) fn balancer_commands(
        &self,
        folder: &str,
        target: &str,
        systemctl_action: &str,
    ) -> Vec<String> {
        let balancer = &self.plan.balancer;
        let folder = self.quoted_path(folder);
        if balancer.is_loopback() {
            return vec![
                format!("sudo cp -r {folder} {target}"),
                format!("sudo systemctl {systemctl_action} haproxy"),
            ];
        }

        let target = scp_target(balancer, target);
        vec![
            format!("{PRINTED_SCP} -r {folder} {target}"),
            format!(
                "{PRINTED_SSH} root@{} systemctl {systemctl_action} haproxy",
                balancer.name
            ),
        ]
    }
}
