//! The policy with which a converted node's cluster starts. It has the roles of `consigner init`.

use super::{ADMIN, CLIENT};
use consigner_directory::texts::first_roles;
use consigner_net::tls::{TlsError, known_fingerprints};
use consigner_rules::primitives::Address;
use std::collections::BTreeSet;
use std::path::Path;

/// How much of a known client's common name goes into its name in the policy.
const NAME_CHARACTERS_MAX: usize = 40;

/// The document. The validator clients are those in the file `known_clients`, or else the one whose
/// certificate the command issues.
pub(super) fn document(
    fee_recipients: &BTreeSet<Address>,
    known_clients: Option<&Path>,
) -> Result<String, TlsError> {
    let entry = |name: &str, certificate: &str, role: &str| {
        format!("  - {{name: \"{name}\", certificate: {{{certificate}}}, roles: [{role}]}}\n")
    };
    let by_name = |name, role| entry(name, &format!("common-name: {name}"), role);

    let mut document = first_roles(fee_recipients) + &by_name(ADMIN, "operator");
    let Some(file) = known_clients else {
        return Ok(document + &by_name(CLIENT, "validator"));
    };

    // The file's names match in any case, but a policy's do not, so the fingerprint identifies.
    for (number, (fingerprint, common_name)) in (1..).zip(known_fingerprints(file)?) {
        let name = common_name
            .chars()
            .map(|c| if c.is_ascii_alphanumeric() { c } else { '-' })
            .take(NAME_CHARACTERS_MAX);
        let name = format!("known-{number}-{}", name.collect::<String>());
        let certificate = format!("fingerprint: \"{}\"", hex::encode(fingerprint));
        document += &entry(&name, &certificate, "validator");
    }
    Ok(document)
}
