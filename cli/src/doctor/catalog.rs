//! The id, group and titles of every check.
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
    /// What it looks for: the title of a PASS or SKIP.
    pub title: &'static str,
    /// What is wrong: the title of a WARN or FAIL.
    pub problem: &'static str,
    /// The title of a FAIL, where that is another fault than a WARN.
    pub failure: Option<&'static str>,
}

/// Declares a constant for each check, and [`CHECKS`], which lists them all.
macro_rules! checks {
    ($($name:ident: $id:literal, $group:ident, $title:literal, $problem:literal $(, $failure:literal)?;)*) => {
        $(pub const $name: Check = Check {
            id: $id, group: Group::$group, title: $title, problem: $problem, failure: [$(Some($failure),)? None][0],
        };)*

        /// The checks in the order of the report.
        pub const CHECKS: &[Check] = &[$($name),*];
    };
}

checks! {
    CONFIG_VALID: "config.valid", Files, "The configuration would start a node",
        "The configuration has problems";
    GENERATION: "keys.generation", Keys, "Keys generated with secure randomness",
        "Keys come from a source that is meant for tests";
    ROTATION: "keys.rotation", Keys, "Rotation of master and data keys",
        "A master or data key is old or unusable";
    SEALER: "keys.sealer", Keys, "The master key is in a vault",
        "The master key is not in a vault";
    AT_REST: "keys.at-rest", Keys, "Encryption at rest",
        "The master key is stored with the data";
    CREDENTIALS: "keys.credentials", Keys, "Credentials come from roles or the environment",
        "Credentials are stored in files";
    DEVELOPMENT_KEYS: "keys.development", Keys, "No development keys",
        "Development keys are in use";
    IN_SOURCES: "keys.sources", Keys, "The key sources have the cluster's keys",
        "A key is missing from the key sources";
    KEYHOLDER: "keys.keyholder", Keys, "Keys apart from the node, in a keyholder",
        "The keyholder is missing, weak or unverified";
    ENCLAVE: "keys.enclave", Keys, "Keys inside an enclave (experimental)",
        "Keys are not inside an enclave";
    MUTUAL_TLS: "tls.mutual", Transit, "Mutual TLS on every listener",
        "A listener lacks mutual TLS";
    TLS_VERSIONS: "tls.versions", Transit, "TLS versions and cipher suites",
        "A listener has old or weak TLS";
    PLAIN_HTTP: "tls.plain-http", Transit, "No plain HTTP",
        "A listener answers plain HTTP";
    KEY_SERVICES: "tls.key-services", Transit, "TLS to vaults and key services",
        "A key service is reached without TLS";
    TLS_FILES: "tls.files", Transit, "Certificates, keys and revocation lists are usable",
        "A certificate, key or revocation list is faulty";
    LIFETIMES: "tls.lifetimes", Transit, "Certificate lifetimes",
        "A certificate or revocation list expires too soon or too late";
    NAMES: "tls.names", Transit, "Certificates name the node",
        "A certificate does not name its node";
    SEPARATE_CAS: "tls.separate-cas", Transit, "Separate CAs for clients, admins, peers",
        "Listeners share a CA or a certificate";
    REVOCATION: "tls.revocation", Transit, "Certificates can be revoked",
        "A revocation list is missing";
    ARCHIVE: "tls.archive", Transit, "Postgres over verified TLS",
        "The connection to Postgres is weakly protected";
    BIND: "access.bind", Access, "Narrow bind addresses and address allowlists",
        "A listener is open to too many addresses";
    HOSTS: "access.hosts", Access, "Host allowlist",
        "A listener accepts any host name";
    CLIENTS: "access.clients", Access, "Clients are named",
        "Any certificate of the CA is admitted";
    POLICY: "access.policy", Access, "A policy with default deny",
        "No policy is applied";
    FEE_RECIPIENTS: "access.fee-recipients", Access, "Fee recipients are pinned",
        "Fee recipients are not pinned";
    TOOLS: "access.tools", Access, "Tools reach only their own keys",
        "A tool reaches every key";
    TOKENS: "access.tokens", Access, "Tokens expire",
        "A token has expired, or never expires";
    ADMIN_CA: "access.admin-ca", Access, "Administrators have a CA of their own",
        "Administrators share a CA with clients";
    KEY_MANAGER: "access.keymanager", Access, "Key manager off or protected",
        "The key manager is not fully protected";
    LIMITS: "access.limits", Access, "Rate limits",
        "A rate limit is missing";
    AUDIT: "access.audit", Access, "Audit log",
        "The audit log is off";
    AUDIT_VERIFIED: "access.audit-verified", Access, "The audit log is verified",
        "The audit log is not fully verified", "The audit log is damaged";
    CONFIG_FILE: "files.config", Files, "Permissions of the configuration",
        "The configuration is unreadable, or open to others";
    SECRET_FILES: "files.secrets", Files, "Permissions of keys, tokens, passwords",
        "A secret is unreadable, or open to others";
    KEY_SOURCES: "files.sources", Files, "Permissions of key sources",
        "A key source is unreadable, or open to others";
    DATA_DIR: "files.data", Files, "Permissions of the data directory",
        "The data directory is unreadable, or open to others";
    OWNERS: "files.owners", Files, "Owners of files",
        "A file belongs to another user";
    VOLUME: "host.volume", Host, "Volume encryption",
        "The volume may be unencrypted", "The volume is in memory";
    CORE_DUMPS: "host.core-dumps", Host, "Core dumps off",
        "A core dump could expose keys";
    MEMORY_LOCK: "host.memory-lock", Host, "Memory locking",
        "Too little memory can be locked";
    SWAP: "host.swap", Host, "Swap off or encrypted",
        "Swap is on, and may be unencrypted";
    CLOCK: "host.clock", Host, "Clock synchronisation",
        "The clock may not be synchronised";
    REACHED: "cluster.reached", Cluster, "The nodes answer",
        "No node reports its status";
    ONE_CLUSTER: "cluster.one", Cluster, "One cluster at all endpoints",
        "The endpoints belong to different clusters";
    OTHER_SIGNERS: "cluster.other-signers", Cluster, "No other cluster with the same keys",
        "Another cluster with the same keys has run", "Another cluster with the same keys runs";
    SIZE: "cluster.size", Cluster, "Cluster size and quorum",
        "The number of working nodes or holders is unsuitable";
    READY: "cluster.ready", Cluster, "Every node is ready",
        "A node is not ready";
    OPENING: "cluster.sealers", Cluster, "Every node would open its keys after a restart",
        "A node cannot open its keys, now or after a restart";
    MASTER_KEY: "cluster.master-key", Cluster, "The same master key on all nodes",
        "The master keys differ";
    VERSIONS: "cluster.versions", Cluster, "The same version on all nodes",
        "The versions differ";
    STATE: "cluster.state", Cluster, "The same state on all nodes",
        "The nodes' states differ";
    LEASE: "cluster.lease", Cluster, "The same raft.lease on all nodes",
        "The nodes differ in raft.lease";
    CLOCKS: "cluster.clocks", Cluster, "Clocks of the nodes",
        "The clocks disagree";
    CLOCK_PROTECTION: "cluster.clock-protection", Cluster, "The ceiling, and the floor after an outage",
        "Clock protection is incomplete, or a floor is stuck";
    BEACON_NODES: "cluster.beacon-nodes", Cluster, "Doppelganger protection, and the nodes' beacon nodes",
        "A beacon node cannot be used, or held keys need the operator";
    ARCHIVE_KEPT: "archive.kept", Cluster, "Records of signatures are kept",
        "Records of signatures get deleted";
    ARCHIVE_EQUAL: "archive.equal", Cluster, "The same archive on all nodes",
        "The nodes have different archives";
    ARCHIVE_LAG: "archive.lag", Cluster, "The archive keeps up",
        "The archive is behind or incomplete";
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
