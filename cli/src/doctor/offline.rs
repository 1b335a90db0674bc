//! Runs the checks that need only one configuration and its files.

use super::catalog::*;
use super::checks::{
    access, archive, certificates, credentials, files, keyholder, keys, listeners,
};
use super::report::{CheckResult, Finding};
use super::setup::NodeSetup;

/// Runs all offline checks. `policy` is the cluster's applied policy version, or `None` if the
/// cluster was not queried.
pub fn examine(node: &NodeSetup, policy: Option<u64>) -> Vec<Finding> {
    let config = &node.config;
    let (tls_files, lifetimes) = certificates::files_and_lifetimes(config);
    let source_files = files::SourceFiles::of(&config.keys.source);

    let results = [
        (CONFIG_VALID, valid(node)),
        (GENERATION, keys::generation(config)),
        (ROTATION, keys::rotation(node)),
        (SEALER, keys::sealer(config)),
        (AT_REST, keys::at_rest(node)),
        (CREDENTIALS, credentials::logins(node)),
        (DEVELOPMENT_KEYS, keys::development(config)),
        (ENCLAVE, keyholder::enclave(config)),
        (MUTUAL_TLS, listeners::mutual_tls(config)),
        (TLS_VERSIONS, listeners::versions(config)),
        (KEY_SERVICES, credentials::services(&node.settings)),
        (TLS_FILES, tls_files),
        (LIFETIMES, lifetimes),
        (NAMES, certificates::names(config)),
        (SEPARATE_CAS, certificates::separate_cas(config)),
        (REVOCATION, certificates::revocation(config)),
        (
            ARCHIVE,
            archive::connection(config.archive.postgres.as_ref()),
        ),
        (ARCHIVE_KEPT, archive::kept(&config.archive)),
        (BIND, listeners::bind(node)),
        (HOSTS, listeners::hosts(node)),
        (CLIENTS, access::clients(&config.api, policy)),
        (ADMIN_CA, certificates::admin_ca(config)),
        (KEY_MANAGER, access::key_manager(config)),
        (LIMITS, access::limits(config, policy)),
        (AUDIT, access::audit(config)),
        (CONFIG_FILE, files::configuration(node)),
        (SECRET_FILES, files::secrets(node)),
        (KEY_SOURCES, files::sources(node, &source_files)),
        (DATA_DIR, files::data_dir(node)),
        (OWNERS, files::owners(node, &source_files)),
    ];

    results
        .into_iter()
        .map(|(check, result)| result.on(&check, &node.name))
        .collect()
}

fn valid(node: &NodeSetup) -> CheckResult {
    let fix = "see `consigner config check`";
    let results: Vec<CheckResult> = match &node.start {
        Ok(warnings) => warnings
            .iter()
            .map(|warning| CheckResult::warn(warning, fix))
            .collect(),
        Err(error) => error
            .0
            .iter()
            .map(|problem| CheckResult::fail(problem.to_string(), fix))
            .collect(),
    };

    CheckResult::worst(
        results,
        format!(
            "`consigner run` would accept it, as user {}",
            node.user.name()
        ),
    )
}
