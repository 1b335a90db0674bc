//! How `apply` and `restore` log in, against OpenSSH and sudo themselves.

use super::machines::Machines;
use consigner_hosts::remote::{PRINTED_SCP, PRINTED_SSH};
use consigner_testkit::need;

#[test]
#[ignore = "needs root, iproute2, HAProxy, curl, OpenSSH and sudo"]
fn hosts_get_no_forwardings_and_sudo_records_no_secret() {
    for program in ["ssh", "ssh-agent", "sshd", "sudo", "openssl", "script"] {
        need::program(program);
    }

    Machines::new().run(&format!(
        "PRINTED_SSH='{PRINTED_SSH}' PRINTED_SCP='{PRINTED_SCP}'\n{}",
        include_str!("logins.sh")
    ));
}
