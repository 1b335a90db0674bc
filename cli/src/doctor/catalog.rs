//! The id, group and title of every check.
//!
//! docs/reference/doctor.md is generated from this list.

use serde::Serialize;

/// A part of the guidelines.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Group {
    /// Validator keys and their sealers.
    Keys,
    /// Encryption and identities on the wire.
    Transit,
    /// Access control.
    Access,
    /// Files and their owners.
    Files,
    /// The machine and the process.
    Host,
    /// The cluster as a whole.
    Cluster,
}

impl Group {
    /// The heading in the text report.
    pub const fn title(self) -> &'static str {
        match self {
            Self::Keys => "Keys",
            Self::Transit => "On the wire",
            Self::Access => "Who may ask",
            Self::Files => "Files",
            Self::Host => "Machine and process",
            Self::Cluster => "Cluster",
        }
    }
}

/// One item of the security guidelines.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Check {
    /// Its stable name in the JSON report.
    pub id: &'static str,
    /// The heading that it is printed under.
    pub group: Group,
    /// Its title in the text report.
    pub title: &'static str,
}

/// Declares a constant for each check, and [`CHECKS`], which lists them all.
macro_rules! checks {
    ($($name:ident: $id:literal, $group:ident, $title:literal;)*) => {
        $(pub const $name: Check = Check { id: $id, group: Group::$group, title: $title };)*

        /// The checks in the order of the report.
        pub const CHECKS: &[Check] = &[$($name),*];
    };
}

checks! {
    CONFIG_VALID: "config.valid", Files, "The configuration would start a node";
    GENERATION: "keys.generation", Keys, "Keys generated with secure randomness";
    ROTATION: "keys.rotation", Keys, "Rotation of master and data keys";
    SEALER: "keys.sealer", Keys, "Keys in a vault";
    AT_REST: "keys.at-rest", Keys, "Encryption at rest";
    CREDENTIALS: "keys.credentials", Keys, "Roles or environment instead of literals";
    DEVELOPMENT_KEYS: "keys.development", Keys, "No development keys";
    KEYHOLDER: "keys.keyholder", Keys, "Keys apart from the node, in a keyholder";
    ENCLAVE: "keys.enclave", Keys, "Keys inside an enclave (experimental)";
    MUTUAL_TLS: "tls.mutual", Transit, "Mutual TLS on every listener";
    TLS_VERSIONS: "tls.versions", Transit, "TLS versions and cipher suites";
    PLAIN_HTTP: "tls.plain-http", Transit, "No plain HTTP";
    KEY_SERVICES: "tls.key-services", Transit, "TLS to vaults and key services";
    TLS_FILES: "tls.files", Transit, "Certificates, keys and lists can be used";
    LIFETIMES: "tls.lifetimes", Transit, "Certificate lifetimes";
    NAMES: "tls.names", Transit, "Certificates name the node";
    SEPARATE_CAS: "tls.separate-cas", Transit, "Separate CAs for clients, admins, peers";
    REVOCATION: "tls.revocation", Transit, "Certificates can be revoked";
    ARCHIVE: "tls.archive", Transit, "Postgres over verified TLS";
    BIND: "access.bind", Access, "Narrow bind addresses and address allowlists";
    HOSTS: "access.hosts", Access, "Host allowlist";
    CLIENTS: "access.clients", Access, "Clients are named";
    POLICY: "access.policy", Access, "A policy with default deny";
    FEE_RECIPIENTS: "access.fee-recipients", Access, "Fee recipients are pinned";
    TOKENS: "access.tokens", Access, "Tokens expire";
    ADMIN_CA: "access.admin-ca", Access, "Administrators have a CA of their own";
    KEY_MANAGER: "access.keymanager", Access, "Key manager off or protected";
    LIMITS: "access.limits", Access, "Rate limits";
    AUDIT: "access.audit", Access, "Audit record";
    AUDIT_VERIFIED: "access.audit-verified", Access, "The audit record is verified";
    CONFIG_FILE: "files.config", Files, "Permissions of the configuration";
    SECRET_FILES: "files.secrets", Files, "Permissions of keys, tokens, passwords";
    KEY_SOURCES: "files.sources", Files, "Permissions of key sources";
    DATA_DIR: "files.data", Files, "Permissions of the data directory";
    OWNERS: "files.owners", Files, "Owners of files";
    VOLUME: "host.volume", Host, "Volume encryption";
    CORE_DUMPS: "host.core-dumps", Host, "Core dumps off";
    MEMORY_LOCK: "host.memory-lock", Host, "Memory locking";
    SWAP: "host.swap", Host, "Swap off or encrypted";
    CLOCK: "host.clock", Host, "Clock synchronisation";
    REACHED: "cluster.reached", Cluster, "The nodes answer";
    ONE_CLUSTER: "cluster.one", Cluster, "One cluster at all endpoints";
    SIZE: "cluster.size", Cluster, "Cluster size and quorum";
    READY: "cluster.ready", Cluster, "Every node is ready";
    OPENING: "cluster.sealers", Cluster, "Every node would open its keys after a restart";
    MASTER_KEY: "cluster.master-key", Cluster, "Equal master key";
    VERSIONS: "cluster.versions", Cluster, "Equal versions";
    STATE: "cluster.state", Cluster, "Equal state";
    LEASE: "cluster.lease", Cluster, "Equal raft.lease";
    CLOCKS: "cluster.clocks", Cluster, "Clocks of the nodes";
    CLOCK_PROTECTION: "cluster.clock-protection", Cluster, "The ceiling, and the floor after an outage";
    ARCHIVE_KEPT: "archive.kept", Cluster, "Records of signatures are kept";
    ARCHIVE_EQUAL: "archive.equal", Cluster, "Equal archive on all nodes";
    ARCHIVE_LAG: "archive.lag", Cluster, "The archive keeps up";
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_unique() {
        let mut ids: Vec<&str> = CHECKS.iter().map(|check| check.id).collect();
        ids.sort_unstable();
        ids.dedup();
        assert_eq!(ids.len(), CHECKS.len());
    }
}
