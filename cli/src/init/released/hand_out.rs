//! `hand-out.sh` as 0.3.0 and 0.4.0 generated it. These texts are only compared, and never run.

use crate::init::plan::Plan;
use crate::init::steps::Steps;
use crate::init::{exits, pending};
use std::path::Path;

const OTHER_BALANCERS: &str =
    "echo 'HAProxy on any other machine needs the folder haproxy/consigner too, and a reload.'";

const EXITS_FAILED: &str = "hand-out.sh: not every host has the new list of exits. Repeat this; a \
                            host with version 0.3.0 needs --restart";

/// Only 0.4.0 handed out the list of exits.
pub(super) fn scripts(plan: &Plan) -> Vec<String> {
    [false, plan.has_threshold_keys]
        .map(|with_exits| script(plan, with_exits))
        .into()
}

fn script(plan: &Plan, with_exits: bool) -> String {
    let dir = Path::new("");
    let steps = Steps { plan, dir };
    let mut copy = steps.tls_commands();
    let mut restart = steps.restart_commands();

    if with_exits {
        let marker = pending::EXITS;
        copy.push(format!("if [ -e {marker} ]; then"));
        copy.push(format!(
            "    stop() {{ echo '{EXITS_FAILED}' >&2; exit 1; }}"
        ));
        copy.extend(
            exits::commands(plan, dir)
                .iter()
                .map(|it| format!("    {it} || stop")),
        );
        copy.extend([format!("    rm {marker}"), "fi".to_owned()]);
        restart.push(format!("rm -f {marker}"));
    }

    let balancer = steps.balancer_tls_commands();
    if plan.balancer.is_loopback() {
        copy.push(format!(
            "if [ -d /etc/haproxy/consigner ]; then {}; fi",
            balancer.join("; ")
        ));
        copy.extend(
            plan.sidecars()
                .next()
                .is_none()
                .then(|| OTHER_BALANCERS.to_owned()),
        );
    } else {
        copy.extend(balancer);
    }

    let with_sidecars = |lines| [lines, steps.sidecar_commands()].concat().join("\n    ");
    include_str!("hand-out.txt")
        .replace("COPY_CERTIFICATES", &with_sidecars(copy))
        .replace("PENDING", pending::CERTIFICATES)
        .replace("NOT_RESTARTED", pending::RESTART)
        .replace("RESTART_NODES", &with_sidecars(restart))
}
