//! Audit events: who did what to which key, and the outcome.

use consigner_net::Peer;
use consigner_rules::{Moment, PublicKey, SigningType, policy};
use std::net::SocketAddr;

/// The originator of an event.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Actor {
    /// Common name of the certificate (else its fingerprint), name of the client or token that the
    /// policy matched, `token` for a caller with only the key manager API's token, `node` for the
    /// node itself.
    pub identity: String,
    /// How the identity was proved. The name alone is ambiguous, because a certificate may also be
    /// named `node` or `token`.
    pub proof: Proof,
    /// Where the call came from; `None` for the node itself.
    pub address: Option<SocketAddr>,
    /// The listener that it came through; `None` for the node itself and where that is not known.
    pub door: Option<&'static str>,
}

/// How an identity was proved.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Proof {
    /// A client certificate of the configured CA.
    Certificate,
    /// A token, without a certificate. Also used for a refused attempt with a wrong or missing
    /// token.
    Token,
    /// An access token of the configured issuer, without a certificate.
    Jwt,
    /// This process acts by itself.
    Node,
    /// No proof: refused by its address, or without credentials on a listener that requires none.
    Nothing,
}

impl Actor {
    /// The node itself: a watched key source, a reload.
    #[must_use]
    pub fn node() -> Self {
        Self {
            identity: "node".to_owned(),
            proof: Proof::Node,
            address: None,
            door: None,
        }
    }

    /// The caller of a request: by its certificate, or by the token where no certificate is
    /// required.
    #[must_use]
    pub fn peer(peer: &Peer) -> Self {
        let (identity, proof) = match peer.certificate {
            Some(_) => (peer.name(), Proof::Certificate),
            None => ("token".to_owned(), Proof::Token),
        };

        Self {
            identity,
            proof,
            address: Some(peer.addr),
            door: None,
        }
    }

    /// A caller of which only the address is known.
    #[must_use]
    pub fn stranger(address: Option<SocketAddr>) -> Self {
        Self {
            identity: "anonymous".to_owned(),
            proof: Proof::Nothing,
            address,
            door: None,
        }
    }

    /// Sets the listener that the call came through.
    #[must_use]
    pub const fn at(mut self, door: &'static str) -> Self {
        self.door = Some(door);
        self
    }
}

/// The action that was done or attempted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Operation {
    /// Importing a validator key.
    KeyImport,
    /// Disabling a validator key on all nodes.
    KeyDelete,
    /// Changing a validator key's tag.
    KeyTag,
    /// Exporting signing history.
    HistoryExport,
    /// Merging signing history.
    HistoryImport,
    /// Raising low watermarks.
    WatermarkRaise,
    /// Setting or clearing the high watermark.
    HighWatermark,
    /// Adding a data key.
    DataKeyAdd,
    /// Removing a data key.
    DataKeyRemove,
    /// Sealing keys under another data key.
    Rewrap,
    /// Reading the key sources again.
    Reload,
    /// Creating the cluster.
    ClusterInit,
    /// Adding a member.
    MemberAdd,
    /// Promoting a learner to voter.
    MemberPromote,
    /// Removing a member.
    MemberRemove,
    /// Replacing a member.
    MemberReplace,
    /// Changing a member's address or name.
    MemberMove,
    /// Transferring leadership.
    LeaderTransfer,
    /// Creating a join token.
    JoinTokenCreate,
    /// Revoking a join token.
    JoinTokenRevoke,
    /// Letting a restarted node take part without waiting for its peers.
    RestartAccept,
    /// Taking a backup, with the keys sealed.
    ClusterBackup,
    /// Letting a cluster sign again, correcting its floors, or ending its holds without evidence.
    ClusterResume,
    /// Refilling an archive that lost rows.
    ArchiveBackfill,
    /// Replacing the policy.
    PolicyApply,
    /// Creating a token.
    TokenCreate,
    /// Revoking a token.
    TokenRevoke,
    /// Signing a message; `None` if the body was not parsed yet.
    Sign(Option<SigningType>),
    /// A call of the endpoints of validator clients was not admitted.
    Access,
    /// A call of the key manager API was not admitted.
    KeyManagerAccess,
    /// An operator's call was not admitted.
    AdminAccess,
    /// A request named a host that is not allowed.
    Host,
    /// Opening a connection.
    Connection,
    /// The node's configuration, or its part that can change while it runs, was read.
    ConfigReload,
    /// Certificates, keys, CAs or revocation lists were read again.
    TlsReload,
    /// Opening a key file, or a file that says where keys are stored.
    KeyFile,
    /// The keyholder refused something, or the node refused the keyholder.
    Keyholder,
    /// Giving the keyholder a master key.
    KeyholderUnlock,
    /// Erasing this host's share of a key.
    ShareStop,
    /// Giving this host a share of a key.
    ShareAccept,
    /// This node has started, become ready, or stopped being ready.
    Readiness,
    /// This node has learned of a new leader.
    Election,
    /// The count of records that a rate limit dropped from the audit.
    LeftOut,
}

/// The outcome of an operation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outcome {
    /// It is about to be tried; the line with its outcome follows, unless the process ended.
    Begun,
    /// It was done as requested.
    Done,
    /// There was nothing to do: the item already existed, was already removed, or is unknown.
    Unchanged,
    /// The caller is not permitted, or slashing protection forbids it.
    Refused,
    /// It failed, or its result is unknown.
    Failed,
}

/// One line of the audit.
#[derive(Debug, Clone, Copy)]
pub struct Event<'a> {
    pub actor: &'a Actor,
    pub operation: Operation,
    /// The validator, if the event is about one.
    pub key: Option<&'a PublicKey>,
    /// The slot or epoch of the message to sign.
    pub moment: Option<Moment>,
    /// Its index in the cluster's log, if known.
    pub log_index: Option<u64>,
    pub outcome: Outcome,
    /// Details for people, such as a reason or a count. Never a secret.
    pub reason: &'a str,
}

impl<'a> Event<'a> {
    /// An event that concerns no particular key.
    #[must_use]
    pub const fn new(
        actor: &'a Actor,
        operation: Operation,
        outcome: Outcome,
        reason: &'a str,
    ) -> Self {
        Self {
            actor,
            operation,
            key: None,
            moment: None,
            log_index: None,
            outcome,
            reason,
        }
    }

    /// Sets the key that the event concerns.
    #[must_use]
    pub const fn with_key(mut self, key: Option<&'a PublicKey>) -> Self {
        self.key = key;
        self
    }
}

impl Proof {
    /// Its name in a record.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Certificate => "certificate",
            Self::Token => "token",
            Self::Jwt => "jwt",
            Self::Node => "node",
            Self::Nothing => "nothing",
        }
    }
}

impl Operation {
    /// How a refused call of an administrator or a key manager is recorded.
    pub(crate) const fn access_to(operation: Option<policy::Operation>) -> Self {
        if matches!(operation, Some(policy::Operation::KeyManager(_))) {
            Self::KeyManagerAccess
        } else {
            Self::AdminAccess
        }
    }

    /// Its name in records and metrics: a signing type's own name (`ATTESTATION`), else lower-case
    /// words.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::KeyImport => "key_import",
            Self::KeyDelete => "key_delete",
            Self::KeyTag => "key_tag",
            Self::HistoryExport => "history_export",
            Self::HistoryImport => "history_import",
            Self::WatermarkRaise => "watermark_raise",
            Self::HighWatermark => "high_watermark",
            Self::DataKeyAdd => "data_key_add",
            Self::DataKeyRemove => "data_key_remove",
            Self::Rewrap => "rewrap",
            Self::Reload => "reload",
            Self::ClusterInit => "cluster_init",
            Self::MemberAdd => "member_add",
            Self::MemberPromote => "member_promote",
            Self::MemberRemove => "member_remove",
            Self::MemberReplace => "member_replace",
            Self::MemberMove => "member_move",
            Self::LeaderTransfer => "leader_transfer",
            Self::JoinTokenCreate => "join_token_create",
            Self::JoinTokenRevoke => "join_token_revoke",
            Self::RestartAccept => "restart_accept",
            Self::ClusterBackup => "cluster_backup",
            Self::ClusterResume => "cluster_resume",
            Self::ArchiveBackfill => "archive_backfill",
            Self::PolicyApply => "policy_apply",
            Self::TokenCreate => "token_create",
            Self::TokenRevoke => "token_revoke",
            Self::Sign(signing_type) => signing_type.map_or("sign", SigningType::name),
            Self::Access => "access",
            Self::KeyManagerAccess => "keymanager_access",
            Self::AdminAccess => "admin_access",
            Self::Host => "host",
            Self::Connection => "connection",
            Self::ConfigReload => "config_reload",
            Self::TlsReload => "tls_reload",
            Self::KeyFile => "key_file",
            Self::Keyholder => "keyholder",
            Self::KeyholderUnlock => "keyholder_unlock",
            Self::ShareStop => "share_stop",
            Self::ShareAccept => "share_accept",
            Self::Readiness => "readiness",
            Self::Election => "election",
            Self::LeftOut => "left_out",
        }
    }
}

impl Outcome {
    /// Its name in a record.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Begun => "begun",
            Self::Done => "done",
            Self::Unchanged => "unchanged",
            Self::Refused => "refused",
            Self::Failed => "failed",
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use consigner_net::PeerCertificate;
    use std::sync::Arc;

    #[test]
    fn a_certificate_that_is_named_like_somebody_else_shows_what_it_is() {
        let certificate = |name: &str| PeerCertificate {
            common_name: Some(name.to_owned()),
            dns_names: Vec::new(),
            uris: Vec::new(),
            fingerprint_sha256: [7; 32],
            not_after_unix: i64::MAX,
            from_admin_ca: false,
        };
        let addr = "127.0.0.1:5555".parse().unwrap();
        let by = |name: &str| {
            Actor::peer(&Peer {
                addr,
                certificate: Some(Arc::new(certificate(name))),
            })
        };

        let node = Actor::node();
        let token = Actor::peer(&Peer {
            addr,
            certificate: None,
        });

        for (actor, namesake, proof) in
            [(&node, by("node"), "node"), (&token, by("token"), "token")]
        {
            assert_eq!(actor.identity, namesake.identity);
            assert_eq!(
                (actor.proof.name(), namesake.proof.name()),
                (proof, "certificate")
            );
        }
    }
}
