//! The paths of the admin API, each with its request and response types.

/// `GET`: `ClusterStatus`.
pub const CLUSTER_STATUS: &str = "/admin/v1/cluster/status";
/// `GET`: `ClusterStatus` and `Overview` in one object.
pub const CLUSTER_OVERVIEW: &str = "/admin/v1/cluster/overview";
/// `GET`: the same facts as an HTML page.
pub const STATUS_PAGE: &str = "/admin/status";
/// These redirect a browser to the status page.
pub const TO_STATUS_PAGE: [&str; 2] = ["/", "/admin"];
/// `POST` `InitCluster`: `ClusterInitialised`.
pub const CLUSTER_INIT: &str = "/admin/v1/cluster/init";
/// `POST` `NewMember`: `MembershipChange`.
pub const MEMBERS_ADD: &str = "/admin/v1/cluster/members";
/// `POST` `PromoteMembers`: `MembershipChange`.
pub const MEMBERS_PROMOTE: &str = "/admin/v1/cluster/members/promote";
/// `POST` `MemberId`: `MembershipChange`.
pub const MEMBERS_REMOVE: &str = "/admin/v1/cluster/members/remove";
/// `POST` `ReplaceMember`: `MembershipChange`.
pub const MEMBERS_REPLACE: &str = "/admin/v1/cluster/members/replace";
/// `POST` `MoveMember`: `MembershipChange`.
pub const MEMBERS_MOVE: &str = "/admin/v1/cluster/members/move";
/// `POST` `TransferLeader`: `MembershipChange`.
pub const TRANSFER_LEADER: &str = "/admin/v1/cluster/transfer-leader";
/// `POST` `MemberId`: `RestartAccepted`.
pub const ACCEPT_RESTART: &str = "/admin/v1/cluster/accept-restart";
/// `GET`: a list of `JoinTokenEntry`. `POST` `CreateJoinToken`: `NewJoinToken`.
pub const JOIN_TOKENS: &str = "/admin/v1/cluster/join-tokens";
/// `POST` `RevokeToken`: `TokenRevoked`.
pub const JOIN_TOKENS_REVOKE: &str = "/admin/v1/cluster/join-tokens/revoke";
/// `GET`: the content of a backup, not yet encrypted.
pub const BACKUP: &str = "/admin/v1/cluster/backup";
/// `POST` `Resume`: `Resumed`.
pub const RESUME: &str = "/admin/v1/cluster/resume";
/// `GET`: an EIP-3076 interchange.
pub const HISTORY_EXPORT: &str = "/admin/v1/history/export";
/// `POST` an EIP-3076 interchange: a list of `ImportedHistory`.
pub const HISTORY_IMPORT: &str = "/admin/v1/history/import";
/// `GET`: `Page`.
pub const HISTORY_RECORDED: &str = "/admin/v1/history/recorded";
/// `GET` with `?pubkey=` and `slot=` or `epoch=`: `DutyReport`.
pub const HISTORY_EXPLAIN: &str = "/admin/v1/history/explain";
/// `GET`: the same facts as an HTML page.
pub const EXPLAIN_PAGE: &str = "/admin/explain";
/// `GET`: `Watermarks`.
pub const WATERMARKS: &str = "/admin/v1/history/watermarks";
/// `POST` `RaiseWatermarks`: `Raised`.
pub const WATERMARKS_RAISE: &str = "/admin/v1/history/watermarks/raise";
/// `POST` `SetHighWatermark`: `HighWatermarkChanged`.
pub const HIGH_WATERMARK: &str = "/admin/v1/history/watermarks/high";
/// `POST` `ClearHighWatermark`: `HighWatermarkChanged`.
pub const HIGH_WATERMARK_CLEAR: &str = "/admin/v1/history/watermarks/high/clear";
/// `GET`: a list of `KeyEntry`.
pub const KEYS: &str = "/admin/v1/keys";
/// `GET`: `IdleReport`.
pub const KEYS_IDLE: &str = "/admin/v1/keys/idle";
/// `GET` with `?tag=`: a list of public keys. `POST` `TagKeys`: a list of `KeyStatus`.
pub const KEYS_TAGS: &str = "/admin/v1/keys/tags";
/// `POST` `ImportKeys`: a list of `KeyStatus`.
pub const KEYS_IMPORT: &str = "/admin/v1/keys/import";
/// `POST` `DeleteKeys`: `Deletion`.
pub const KEYS_DELETE: &str = "/admin/v1/keys/delete";
/// `POST` `Rewrap`: `Rewrapped`.
pub const KEYS_REWRAP: &str = "/admin/v1/keys/rewrap";
/// `GET`: `DataKeys`. `POST` `CreateDataKey`: `NewDataKey`.
pub const DATA_KEYS: &str = "/admin/v1/keys/data-keys";
/// `POST` `RemoveDataKeys`: a list of `RemovedDataKey`.
pub const DATA_KEYS_REMOVE: &str = "/admin/v1/keys/data-keys/remove";
/// `POST`: an empty object, once the files of the asked node hold no data key that was removed.
pub const DATA_KEYS_ERASE: &str = "/admin/v1/keys/data-keys/erase";
/// `GET` with `?nonce=`: `KeyholderReport`.
pub const KEYHOLDER: &str = "/admin/v1/keyholder";
/// `POST` `Unlock`: `KeyholderStatus`.
pub const KEYHOLDER_UNLOCK: &str = "/admin/v1/keyholder/unlock";
/// `POST` `Order`: `OrderAnswer`.
pub const HOLDER: &str = "/admin/v1/holder";
/// `POST` `Data<PublicKey>`.
pub const HOLDER_HOLDS: &str = "/admin/v1/holder/holds";
pub const HOLDER_KEYS: &str = "/admin/v1/holder/keys";
pub const HOLDER_OWN_KEY: &str = "/admin/v1/holder/own-key";
/// `GET`: `CurrentPolicy`.
pub const POLICY: &str = "/admin/v1/policy";
/// `POST` `CheckPolicy`: `PolicyChecked`.
pub const POLICY_CHECK: &str = "/admin/v1/policy/check";
/// `POST` `ApplyPolicy`: `PolicyApplied`.
pub const POLICY_APPLY: &str = "/admin/v1/policy/apply";
/// `GET`: a list of `TokenEntry`. `POST` `CreateToken`: `NewToken`.
pub const TOKENS: &str = "/admin/v1/policy/tokens";
/// `POST` `RevokeToken`: `TokenRevoked`.
pub const TOKENS_REVOKE: &str = "/admin/v1/policy/tokens/revoke";
/// `GET`: a list of `AnchorEntry`.
pub const AUDIT_ANCHORS: &str = "/admin/v1/audit/anchors";
/// `GET`: `ArchiveView`.
pub const ARCHIVE: &str = "/admin/v1/archive";
/// `POST` `BackfillRequest`: `BackfillReport`.
pub const ARCHIVE_BACKFILL: &str = "/admin/v1/archive/backfill";
