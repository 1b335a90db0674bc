//! What tells a command that its cluster has threshold keys, and who holds their shares. Both are
//! on the operator's machine, because no node is trusted to say it.

use consigner_rules::PublicKey;
use serde::{Deserialize, Serialize};

/// A URI among the names of an administrator's certificate. With it, no command sends a whole key.
pub const THRESHOLD_MARK: &str = "urn:consigner:threshold";

/// Why a certificate without that mark must not be used to import.
pub const LACKS_MARK: &str = "this cluster takes only threshold keys, but the certificate is not marked for them, so \
    whole keys would be sent. Use the administrator's folder that `consigner init` has written \
    last; a certificate from another CA needs the URI urn:consigner:threshold";

/// The file with the [`HolderList`], in the directory of such a certificate.
pub const HOLDER_LIST_FILE: &str = "holders.json";

/// The query by which the sender of a deletion states that it has stopped the keys' holders.
pub const HOLDERS_STOPPED: &str = "holders_stopped=true";

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct HolderList {
    pub holders: Vec<ListedHolder>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ListedHolder {
    /// The common name of the certificate with which the node serves the admin API.
    pub name: String,
    /// The node's own address, never a load balancer's.
    pub url: String,
}

/// Asks a holder for one page of its validators.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ListHolderKeys {
    /// The last one of the previous page.
    pub after: Option<PublicKey>,
}
