//! Generates each development node's configuration at every start.

use super::DevOptions;
use super::layout::{CONFIG_FILE, JOIN_TOKEN_FILE, Layout, Plan, SEALING_KEY_FILE, node_name};
use consigner_base::durable::PUBLIC;
use consigner_directory::batch::Batch;
use consigner_directory::certs::{ADMIN_NAME, CLIENT_NAME};
use consigner_node::config::DEV_HEADER;
use consigner_node::config::tree::Tree;
use std::path::Path;

/// Creates the node's folder, and adds its `config.yaml` to the batch.
pub fn add(
    layout: &Layout,
    plan: &Plan,
    options: &DevOptions,
    overlay: &Tree,
    id: u64,
    batch: &mut Batch,
) -> std::io::Result<()> {
    // Create the folder here: the batch would make it private, but other users may need to read the
    // log.
    let dir = layout.node(id);
    std::fs::create_dir_all(&dir)?;
    create_config_link(&dir)?;

    let mut tree = config_tree(plan, options, id);
    tree.merge(overlay.clone());
    let text = serde_saphyr::to_string(&tree).map_err(std::io::Error::other)?;

    let file = format!("{}/{CONFIG_FILE}", node_name(id));
    batch.replace(&file, format!("{DEV_HEADER}{text}"), PUBLIC);
    Ok(())
}

/// Creates `config` as a link to `config.yaml`, because scripts may look for that name beside
/// `data`, `log` and `pid`.
fn create_config_link(dir: &Path) -> std::io::Result<()> {
    match std::os::unix::fs::symlink(CONFIG_FILE, dir.join("config")) {
        Err(error) if error.kind() != std::io::ErrorKind::AlreadyExists => Err(error),
        _ => Ok(()),
    }
}

/// Paths are relative to the file, so that the whole directory can be moved.
fn config_tree(plan: &Plan, options: &DevOptions, id: u64) -> Tree {
    let name = node_name(id);
    let cert = |stem: &str| format!("../certs/{stem}.pem");
    let mut tree = Tree::map();
    let mut set = |path: &str, text: String| tree.set(path, Tree::text(text));

    set("node.id", id.to_string());
    set("node.name", name.clone());
    set("node.data-dir", "data".into());
    set("node.pid-file", "pid".into());
    set("cluster.id", plan.cluster_id.to_string());
    if plan.joined.is_some_and(|joined| id > joined) {
        set("cluster.join-token-file", JOIN_TOKEN_FILE.to_owned());
    }

    set("network", plan.network.clone());
    if let Some(root) = plan.genesis_validators_root {
        set("genesis-validators-root", root.to_string());
    }

    set("api.listen", plan.api_addr(id));
    set("api.advertise-url", plan.api_url(id));
    set("api.follower-requests", options.follower_requests.clone());
    // There is no load balancer to drain, and developers do not want to wait.
    set("api.drain-delay", "1ms".into());
    set("api.tls.cert", cert(&name));
    set("api.tls.key", cert(&format!("{name}-key")));
    set("api.tls.client-ca", cert("ca"));

    set("peer.listen", plan.peer_addr(id));
    set("peer.advertise", plan.peer_addr(id));
    set("peer.tls.cert", cert(&name));
    set("peer.tls.key", cert(&format!("{name}-key")));
    set("peer.tls.ca", cert("ca"));

    set("metrics.listen", plan.metrics_addr(id));
    // Served on the API port, for the admin certificate.
    set("keymanager.enabled", "true".into());
    // No rate limits: tests and benchmarks send as fast as they can.
    for key in ["keymanager.rate", "limits.keymanager", "limits.admin"] {
        set(&format!("{key}.per-second"), "0".into());
    }
    set("limits.failed-credentials.free", "0".into());

    set(
        "keys.sealer.local.key-file",
        format!("../{SEALING_KEY_FILE}"),
    );
    if options.keyholder || plan.threshold {
        set("keys.keyholder.address", "child".into());
    }
    if plan.threshold {
        set("api.tls.admin-ca", cert("admin-ca"));
        // The supervisor imports the keys. A development node needs the setting all the same.
        set("keys.import.interop-count", "0".into());
        tree.set("keys.threshold.admins", Tree::list([ADMIN_NAME]));
    } else {
        set("keys.import.interop-count", options.validators.to_string());
        if let Some(file) = &options.raw_keys {
            set("keys.import.raw-keys-file", file.display().to_string());
            // Throw-away keys in the user's own file: accept its permissions, with a warning.
            set("keys.source.allow-loose-permissions", "true".into());
        }
    }

    tree.set("api.clients", Tree::list([CLIENT_NAME]));
    tree.set("api.admins", Tree::list([ADMIN_NAME]));
    tree
}
