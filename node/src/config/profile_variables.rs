//! The environment variables of the operator's commands. A node ignores them.

pub(super) const ALL: [&str; 8] = [ENDPOINT, CA, CERT, KEY, PROFILE, PCR0, PCR8, ROOT_CA];

pub(super) const ENDPOINT: &str = "CONSIGNER_ENDPOINT";
pub(super) const CA: &str = "CONSIGNER_CA";
pub(super) const CERT: &str = "CONSIGNER_CERT";
pub(super) const KEY: &str = "CONSIGNER_KEY";
pub(super) const PROFILE: &str = "CONSIGNER_PROFILE";
pub(super) const PCR0: &str = "CONSIGNER_PCR0";
pub(super) const PCR8: &str = "CONSIGNER_PCR8";
pub(super) const ROOT_CA: &str = "CONSIGNER_ROOT_CA";

/// Commands share this one with the nodes.
pub(super) const BEACON_URL: &str = "CONSIGNER_BEACON_URL";
