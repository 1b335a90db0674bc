//! What the operator adds to all nodes: the settings in `shared.yaml`, and the files in `shared/`. The
//! nodes' folders are generated, so this is where a change survives the next update.

use crate::plan::{Node, PLAN_FILE, Plan};
use crate::settings::overlay::Overlay;
use crate::warning::{Warn, Warning};
use crate::{batch, texts};
use consigner_api::ClientPolicy;
use consigner_base::bail;
use consigner_base::error::Result;
use consigner_client::job::{JobResult, usage};
use consigner_node::config::tree::{Tree, Value};
use consigner_node::config::{self, ConfigError, Problem, Settings};
use consigner_node::report::no_break_space_hint;
use std::path::Path;

pub const SETTINGS_FILE: &str = "shared.yaml";
pub const FOLDER: &str = "shared";

/// The size limit of `shared.yaml`. It leaves room for the generated settings in a node's configuration.
const SETTINGS_BYTES_MAX: u64 = config::FILE_BYTES_MAX / 2;

/// Settings that `shared.yaml` must not override. The balancer's file, the profiles and the
/// certificates are derived from the same values, and would no longer match.
const DERIVED_SETTINGS: [&str; 12] = [
    "node.id",
    "node.name",
    "cluster.id",
    "api.listen",
    "api.advertise-url",
    "api.tls.cert",
    "api.tls.key",
    "peer.listen",
    "peer.advertise",
    "peer.tls.cert",
    "peer.tls.key",
    "keys.threshold.admins",
];

/// Reads `shared.yaml` into the plan, if every node would accept it.
pub fn read_settings(plan: &mut Plan, dir: &Path) -> JobResult<()> {
    let file = dir.join(SETTINGS_FILE);
    if !file.exists() && !overlay(plan)?.is_empty() {
        return Err(usage(format!(
            "{} is missing, so the nodes would lose its settings. Restore the file; {PLAN_FILE} \
             has a copy of its last contents. To drop the settings, leave the file empty",
            file.display()
        )));
    }

    let text = if file.exists() {
        consigner_base::text::read(&file, SETTINGS_BYTES_MAX)
            .map_err(|error| usage(format!("{} cannot be read: {error}", file.display())))?
            .to_string()
    } else {
        String::new()
    };

    let hint = no_break_space_hint(&text);
    let at_line =
        |line: usize, what: &str| usage(format!("{}:{line}: {what}{hint}", file.display()));
    let written = Tree::parse(&text).map_err(|error| at_line(error.line, &error.what))?;

    // Check the names as they were written: a typing error can leave a name without a value, which
    // the overlay ignores.
    let settings = config::settings_in(&file, written.clone());
    if !settings.problems.is_empty() {
        return Err(usage(format!("{}{hint}", ConfigError(settings.problems))));
    }

    let shared = Overlay::new(written);
    if let Some(conflict) = shared.conflicts.first() {
        return Err(at_line(conflict.line, &conflict.what));
    }

    if let Some(key) = DERIVED_SETTINGS
        .into_iter()
        .find(|key| settings.is_set(key))
    {
        let what = "`consigner init` manages this setting, so it cannot be set here".to_owned();
        return Err(usage(Problem::new(settings.origin(key), key, what)));
    }

    for node in &plan.nodes {
        // Report only problems that `shared.yaml` introduces. Those that exist without it, such as
        // a missing Vault token, are resolved by the node's environment.
        let mut generated = Tree::parse(&texts::base_node_config(plan, node))?;
        clear_line_numbers(&mut generated);
        let baseline = config_problems(&file, generated.clone());

        let mut merged = generated;
        merged.merge(shared.tree.clone());
        let mut new_problems = config_problems(&file, merged);
        new_problems.retain(|problem| {
            !baseline
                .iter()
                .any(|baseline| (&baseline.key, &baseline.what) == (&problem.key, &problem.what))
        });

        if !new_problems.is_empty() {
            return Err(usage(ConfigError(new_problems)));
        }
    }

    plan.shared_settings = text;
    Ok(())
}

pub fn overlay(plan: &Plan) -> Result<Overlay> {
    Ok(Overlay::new(Tree::parse(&plan.shared_settings)?))
}

/// Clears the line numbers of a generated document. Problems are reported against `shared.yaml`,
/// where those numbers would mislead.
fn clear_line_numbers(tree: &mut Tree) {
    tree.line = 0;
    if let Value::Map(entries) = &mut tree.value {
        entries
            .iter_mut()
            .for_each(|(_, entry)| clear_line_numbers(entry));
    }
}

pub fn settings(plan: &Plan) -> Result<Settings> {
    Ok(config::settings_in(
        Path::new(SETTINGS_FILE),
        overlay(plan)?.tree,
    ))
}

/// Whether the nodes delegate to the policy the decision of who may sign.
pub fn admits_by_policy(plan: &Plan) -> bool {
    plan.has_policy
        || settings(plan)
            .is_ok_and(|settings| settings.texts("api.clients") == [ClientPolicy::BY_POLICY])
}

/// Warns if `api.preferred-client` names no active client. This is not an error, because the client may be
/// added later, or have a certificate from elsewhere.
pub fn warn_of_unknown_preferred_client(plan: &Plan, warn: Warn<'_>) -> Result<()> {
    for name in settings(plan)?.texts("api.preferred-client") {
        if !plan.active_clients().any(|client| *client == name) {
            warn(Warning::UnknownPreferredClient(name));
        }
    }
    Ok(())
}

/// Whether the shared settings set any of `keys`.
pub fn sets_any(plan: &Plan, keys: &[&str]) -> Result<bool> {
    let settings = settings(plan)?;
    Ok(keys.iter().any(|key| settings.is_set(key)))
}

/// The files that the shared settings name as master keys.
pub fn master_key_files(plan: &Plan) -> Result<Vec<String>> {
    let settings = settings(plan)?;
    let keys = [
        "key-file",
        "previous-key-files",
        "passphrase-file",
        "previous-passphrase-files",
    ];
    Ok(keys
        .iter()
        .flat_map(|key| settings.texts(&format!("keys.sealer.local.{key}")))
        .collect())
}

fn config_problems(file: &Path, document: Tree) -> Vec<Problem> {
    let settings = config::settings_in(file, document);
    let problem =
        |(key, reason): (&str, &str)| Problem::new(settings.origin(key), key, reason.to_owned());

    match config::resolve(&settings) {
        // The network has a clock, because `init` accepts none without a genesis time.
        Ok(loaded) => loaded
            .config
            .threshold_conflicts(true)
            .into_iter()
            .map(problem)
            .collect::<Vec<_>>(),
        Err(error) => error.0,
    }
}

/// A node's configuration with the shared settings.
pub fn node_config(plan: &Plan, node: &Node) -> Result<String> {
    node_overlay(plan, node)?.write_into(&texts::base_node_config(plan, node))
}

/// The shared settings for one node. If they open the metrics to other machines, the node's own name is
/// added to `metrics.host-allowlist`, because a list in `shared.yaml` lacks the nodes that are added later.
pub fn node_overlay(plan: &Plan, node: &Node) -> Result<Overlay> {
    const HOSTS: &str = "metrics.host-allowlist";
    let settings = settings(plan)?;
    let mut overlay = overlay(plan)?;
    let mut hosts = if settings.is_set(HOSTS) {
        settings.texts(HOSTS)
    } else if settings.is_set("metrics.listen") && plan.metrics_from.is_empty() {
        vec!["localhost".to_owned(), "127.0.0.1".to_owned()]
    } else {
        return Ok(overlay);
    };

    let name = &node.host.name;
    if !hosts
        .iter()
        .any(|allowed| allowed == "*" || allowed == "all" || allowed.eq_ignore_ascii_case(name))
    {
        hosts.push(name.clone());
        overlay.tree.set(HOSTS, Tree::list(hosts));
    }
    Ok(overlay)
}

pub fn data_dir(plan: &Plan) -> Result<String> {
    let dir = settings(plan)?.texts("node.data-dir").pop();
    Ok(dir.unwrap_or_else(|| "/var/lib/consigner".to_owned()))
}

/// The files of `shared/`, by their paths in the directory. Hidden ones belong to editors and
/// version control.
pub fn list_files(dir: &Path) -> Result<Vec<String>> {
    let folder = dir.join(FOLDER);
    if !folder.exists() {
        return Ok(Vec::new());
    }

    let mut files = Vec::new();
    for name in batch::list(&folder)? {
        if name.starts_with('.') {
            continue;
        }

        let path = folder.join(&name);
        if !path.is_file() {
            bail!(
                "{} is not a regular file: put the nodes' files directly into {}",
                path.display(),
                folder.display()
            );
        }
        files.push(format!("{FOLDER}/{name}"));
    }
    Ok(files)
}
