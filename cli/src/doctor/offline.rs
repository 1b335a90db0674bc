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
    let (tls_files, lifetimes) = certificates::check_files_and_lifetimes(config);
    let source_files = files::SourceFiles::scan(&config.keys.source);

    let results = [
        (CONFIG_VALID, check_config_valid(node)),
        (GENERATION, keys::check_generation(config)),
        (ROTATION, keys::check_rotation(node)),
        (SEALER, keys::check_sealer(config)),
        (AT_REST, keys::check_at_rest(node)),
        (CREDENTIALS, credentials::check_credentials(node)),
        (DEVELOPMENT_KEYS, keys::check_development_keys(config)),
        (ENCLAVE, keyholder::check_enclave(config)),
        (MUTUAL_TLS, listeners::check_mutual_tls(config)),
        (TLS_VERSIONS, listeners::check_tls_versions(config)),
        (
            KEY_SERVICES,
            credentials::check_services_use_tls(&node.settings),
        ),
        (TLS_FILES, tls_files),
        (LIFETIMES, lifetimes),
        (NAMES, certificates::check_names(config)),
        (SEPARATE_CAS, certificates::check_separate_cas(config)),
        (REVOCATION, certificates::check_revocation(config)),
        (
            ARCHIVE,
            archive::check_connection(config.archive.postgres.as_ref()),
        ),
        (ARCHIVE_KEPT, archive::check_retention(&config.archive)),
        (BIND, listeners::check_bind_addresses(node)),
        (HOSTS, listeners::check_host_allowlists(node)),
        (CLIENTS, access::check_clients(&config.api, policy)),
        (ADMIN_CA, certificates::check_admin_ca(config)),
        (KEY_MANAGER, access::check_key_manager(config)),
        (LIMITS, access::check_limits(config, policy)),
        (AUDIT, access::check_audit_enabled(config)),
        (CONFIG_FILE, files::check_config_file(node)),
        (SECRET_FILES, files::check_secrets(node)),
        (KEY_SOURCES, files::check_key_sources(node, &source_files)),
        (DATA_DIR, files::check_data_dir(node)),
        (OWNERS, files::check_owners(node, &source_files)),
    ];

    results
        .into_iter()
        .map(|(check, result)| result.into_finding(&check, &node.name))
        .collect()
}

fn check_config_valid(node: &NodeSetup) -> CheckResult {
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

    CheckResult::worst_of(
        results,
        format!(
            "`consigner run` would accept it, as user {}",
            node.user.name()
        ),
    )
}
