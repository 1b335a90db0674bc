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

/// The checks in the order of the report.
pub const CHECKS: &[Check] = &[
    CONFIG_VALID,
    GENERATION,
    ROTATION,
    SEALER,
    AT_REST,
    CREDENTIALS,
    DEVELOPMENT_KEYS,
    ENCLAVE,
    MUTUAL_TLS,
    TLS_VERSIONS,
    PLAIN_HTTP,
    KEY_SERVICES,
    TLS_FILES,
    LIFETIMES,
    NAMES,
    SEPARATE_CAS,
    REVOCATION,
    ARCHIVE,
    BIND,
    HOSTS,
    CLIENTS,
    POLICY,
    TOKENS,
    ADMIN_CA,
    KEY_MANAGER,
    LIMITS,
    AUDIT,
    AUDIT_VERIFIED,
    CONFIG_FILE,
    SECRET_FILES,
    KEY_SOURCES,
    DATA_DIR,
    OWNERS,
    VOLUME,
    CORE_DUMPS,
    MEMORY_LOCK,
    SWAP,
    CLOCK,
    REACHED,
    ONE_CLUSTER,
    SIZE,
    READY,
    OPENING,
    MASTER_KEY,
    VERSIONS,
    STATE,
    LEASE,
    CLOCKS,
    ARCHIVE_KEPT,
    ARCHIVE_EQUAL,
    ARCHIVE_LAG,
];

const fn check(id: &'static str, group: Group, title: &'static str) -> Check {
    Check { id, group, title }
}

pub const CONFIG_VALID: Check = check("config.valid", Group::Files, "The configuration would start a node");
pub const GENERATION: Check = check("keys.generation", Group::Keys, "Keys from good randomness");
pub const ROTATION: Check = check("keys.rotation", Group::Keys, "Rotation of the keys that seal");
pub const SEALER: Check = check("keys.sealer", Group::Keys, "Keys in a vault");
pub const AT_REST: Check = check("keys.at-rest", Group::Keys, "Encryption at rest");
pub const CREDENTIALS: Check = check("keys.credentials", Group::Keys, "Roles or environment instead of literals");
pub const DEVELOPMENT_KEYS: Check = check("keys.development", Group::Keys, "No development keys");
pub const ENCLAVE: Check = check("keys.enclave", Group::Keys, "Keys inside an enclave");
pub const MUTUAL_TLS: Check = check("tls.mutual", Group::Transit, "Mutual TLS on every listener");
pub const TLS_VERSIONS: Check = check("tls.versions", Group::Transit, "TLS versions and cipher suites");
pub const PLAIN_HTTP: Check = check("tls.plain-http", Group::Transit, "No plain HTTP");
pub const KEY_SERVICES: Check = check("tls.key-services", Group::Transit, "TLS to vaults and key services");
pub const TLS_FILES: Check = check("tls.files", Group::Transit, "Certificates, keys and lists can be used");
pub const LIFETIMES: Check = check("tls.lifetimes", Group::Transit, "Certificate lifetimes");
pub const NAMES: Check = check("tls.names", Group::Transit, "Certificates name the node");
pub const SEPARATE_CAS: Check =
    check("tls.separate-cas", Group::Transit, "CAs of their own for clients, admins, peers");
pub const REVOCATION: Check = check("tls.revocation", Group::Transit, "Certificates can be revoked");
pub const ARCHIVE: Check = check("tls.archive", Group::Transit, "Postgres over verified TLS");
pub const BIND: Check = check("access.bind", Group::Access, "Narrow bind addresses and address allowlists");
pub const HOSTS: Check = check("access.hosts", Group::Access, "Host allowlist");
pub const CLIENTS: Check = check("access.clients", Group::Access, "Clients are named");
pub const POLICY: Check = check("access.policy", Group::Access, "A policy with default deny");
pub const TOKENS: Check = check("access.tokens", Group::Access, "Tokens expire");
pub const ADMIN_CA: Check = check("access.admin-ca", Group::Access, "Administrators have a CA of their own");
pub const KEY_MANAGER: Check = check("access.keymanager", Group::Access, "Key manager off or protected");
pub const LIMITS: Check = check("access.limits", Group::Access, "Rate limits");
pub const AUDIT: Check = check("access.audit", Group::Access, "Audit record");
pub const AUDIT_VERIFIED: Check = check("access.audit-verified", Group::Access, "The audit record is verified");
pub const CONFIG_FILE: Check = check("files.config", Group::Files, "Permissions of the configuration");
pub const SECRET_FILES: Check = check("files.secrets", Group::Files, "Permissions of keys, tokens, passwords");
pub const KEY_SOURCES: Check = check("files.sources", Group::Files, "Permissions of key sources");
pub const DATA_DIR: Check = check("files.data", Group::Files, "Permissions of the data directory");
pub const OWNERS: Check = check("files.owners", Group::Files, "Owners of files");
pub const VOLUME: Check = check("host.volume", Group::Host, "Volume encryption");
pub const CORE_DUMPS: Check = check("host.core-dumps", Group::Host, "Core dumps off");
pub const MEMORY_LOCK: Check = check("host.memory-lock", Group::Host, "Memory locking");
pub const SWAP: Check = check("host.swap", Group::Host, "Swap off or encrypted");
pub const CLOCK: Check = check("host.clock", Group::Host, "Clock synchronisation");
pub const REACHED: Check = check("cluster.reached", Group::Cluster, "The nodes answer");
pub const ONE_CLUSTER: Check = check("cluster.one", Group::Cluster, "One cluster at all endpoints");
pub const SIZE: Check = check("cluster.size", Group::Cluster, "Cluster size and quorum");
pub const READY: Check = check("cluster.ready", Group::Cluster, "Every node is ready");
pub const OPENING: Check = check("cluster.sealers", Group::Cluster, "Every node would open its keys after a restart");
pub const MASTER_KEY: Check = check("cluster.master-key", Group::Cluster, "Equal master key");
pub const VERSIONS: Check = check("cluster.versions", Group::Cluster, "Equal versions");
pub const STATE: Check = check("cluster.state", Group::Cluster, "Equal state");
pub const LEASE: Check = check("cluster.lease", Group::Cluster, "Equal raft.lease");
pub const CLOCKS: Check = check("cluster.clocks", Group::Cluster, "Clocks of the nodes");
pub const ARCHIVE_KEPT: Check = check("archive.kept", Group::Cluster, "Records of signatures are kept");
pub const ARCHIVE_EQUAL: Check = check("archive.equal", Group::Cluster, "Equal archive on all nodes");
pub const ARCHIVE_LAG: Check = check("archive.lag", Group::Cluster, "The archive keeps up");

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
