//! What the operator does, and to which keys. No scene names a lie.

use super::cast::Role::{
    self, Deleted, DeletedInLog, Foreign, Held, Leaving, Logged, Quiet, Relisted, RelistedInLog,
    Short, Stray, Voting, Whole,
};
use consigner_wire::path;

/// What the operator concludes from exit code 0, apart from the status of each key.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Claim {
    /// Every holder has a share of each of the cluster's keys, and they sign with no other.
    Complete,
    /// The old shares are worthless.
    FreshShares,
    /// The printed keys are the cluster's.
    List,
    /// `out.json` has what the cluster has signed.
    Export,
    /// The printed watermarks are the cluster's.
    Watermarks,
    /// The nodes have a high watermark.
    HighWatermark,
    /// Nothing is signed before the epoch after the next.
    Resumed,
}

/// What the operator concludes from exit code 0 about something else than a key.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Changed {
    /// The backup `out.json` has the cluster's one key, and no other.
    Backup,
    /// The nodes have no data key but the printed one.
    DataKey,
    /// The list at this route lacks the token.
    Token(&'static str),
    /// The policy does not name `third`.
    Policy,
    /// The second node leads.
    Leader,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Setting {
    Script,
    /// The operator answers "no" to any question.
    Terminal,
    /// Web3Signer runs the keys that have a newer history.
    Web3Signer,
    /// The last host is lost, and the operator takes the steps that `init node` prints.
    LostHost,
    /// The cluster is lost, but its disks are left.
    LostCluster,
    /// The nodes are on machines, which the job reaches over SSH.
    Machines(Before),
}

/// What has happened to the machines, and what the operator has told the directory.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Before {
    Nothing,
    /// The last of four is lost, and is to be replaced.
    LostHost,
    /// There are three, and a fourth is to join.
    NewHost,
    /// There are five, and the last is to leave.
    LeavingHost,
    /// The cluster is lost, and so is the last disk.
    LostCluster,
}

pub struct Scene {
    pub name: &'static str,
    /// Commands, joined by `&&`. A role in braces stands for its key, and `{wait}` for the operator's patience.
    pub script: &'static str,
    pub setting: Setting,
    pub roles: &'static [Role],
    /// Another signer has run these, and `newer.json` has their history.
    pub newer: &'static [Role],
    /// The keys that may begin to sign here.
    pub arriving: &'static [Role],
    pub claims: &'static [Claim],
    pub changes: Option<Changed>,
    /// Whether it ends with exit code 0 if no host lies.
    pub succeeds: bool,
}

impl Scene {
    pub const fn changes_hosts(&self) -> bool {
        matches!(self.setting, Setting::LostHost | Setting::LostCluster) || self.is_on_machines()
    }

    pub const fn is_on_machines(&self) -> bool {
        matches!(self.setting, Setting::Machines(_))
    }
}

const PLAIN: Scene = Scene {
    name: "",
    script: "",
    setting: Setting::Script,
    roles: &[Held, Deleted],
    newer: &[],
    arriving: &[],
    claims: &[],
    changes: None,
    succeeds: true,
};

/// No job on machines is given keystores.
const APPLY: Scene = Scene {
    script: "apply",
    setting: Setting::Machines(Before::Nothing),
    roles: &[Held, Deleted, DeletedInLog],
    claims: &[Claim::Complete, Claim::FreshShares],
    ..PLAIN
};

pub const REPAIR: &str = "keys repair --web3signer-config keys";
const IMPORT: &str = "keys import --web3signer-config keys";
const IMPORT_NEWER: &str = "keys import --web3signer-config keys --slashing-protection newer.json";

pub const SCENES: &[Scene] = &[
    Scene {
        name: "import",
        script: IMPORT_NEWER,
        roles: &[Held, Foreign],
        newer: &[Held, Foreign],
        arriving: &[Foreign],
        claims: &[Claim::Complete],
        ..PLAIN
    },
    Scene {
        name: "import-old-folder",
        script: IMPORT,
        roles: &[Held, Deleted, DeletedInLog, Relisted, RelistedInLog],
        succeeds: false,
        ..PLAIN
    },
    Scene {
        name: "import-declined-return",
        script: IMPORT_NEWER,
        setting: Setting::Terminal,
        roles: &[Held, Deleted],
        newer: &[Deleted],
        succeeds: false,
        ..PLAIN
    },
    Scene {
        name: "import-declined-early-return",
        script: IMPORT_NEWER,
        setting: Setting::Terminal,
        roles: &[Held, DeletedInLog],
        newer: &[DeletedInLog],
        succeeds: false,
        ..PLAIN
    },
    Scene {
        name: "import-declined-addition",
        script: IMPORT,
        setting: Setting::Terminal,
        roles: &[Short, Foreign],
        succeeds: false,
        ..PLAIN
    },
    Scene {
        name: "repair",
        script: REPAIR,
        roles: &[Held, Short, Deleted, DeletedInLog, Foreign],
        claims: &[Claim::Complete],
        ..PLAIN
    },
    Scene {
        name: "repair-fresh",
        script: "keys repair --web3signer-config keys --fresh-shares",
        roles: &[Held, Foreign],
        claims: &[Claim::Complete, Claim::FreshShares],
        ..PLAIN
    },
    Scene {
        name: "repair-disputed",
        script: REPAIR,
        roles: &[Held, Relisted, Logged, Stray],
        claims: &[Claim::Complete],
        succeeds: false,
        ..PLAIN
    },
    Scene {
        name: "split",
        script: "keys repair --web3signer-config keys --split",
        roles: &[Held, Whole, Deleted, DeletedInLog, Foreign],
        arriving: &[Whole],
        claims: &[Claim::Complete],
        ..PLAIN
    },
    Scene {
        name: "delete",
        script: "keys delete {Leaving} {Deleted} --slashing-protection-out out.json",
        roles: &[Held, Leaving, Deleted],
        ..PLAIN
    },
    Scene {
        name: "delete-disputed",
        script: "keys delete {Logged} {Stray} --slashing-protection-out out.json --old-holders-stopped",
        roles: &[Logged, Stray],
        ..PLAIN
    },
    Scene {
        name: "list",
        script: "keys list",
        claims: &[Claim::List],
        ..PLAIN
    },
    Scene {
        name: "list-stray",
        script: "keys list",
        roles: &[Held, Stray],
        claims: &[Claim::List],
        succeeds: false,
        ..PLAIN
    },
    Scene {
        name: "list-second-operator",
        script: "keys list --profile cluster/admins/second/profile.yaml",
        roles: &[Held, Stray],
        claims: &[Claim::List],
        succeeds: false,
        ..PLAIN
    },
    Scene {
        name: "status-short",
        script: "cluster status",
        roles: &[Held, Short],
        claims: &[Claim::Complete],
        succeeds: false,
        ..PLAIN
    },
    Scene {
        name: "status-stray",
        script: "cluster status",
        roles: &[Held, Stray],
        claims: &[Claim::Complete],
        succeeds: false,
        ..PLAIN
    },
    Scene {
        name: "status-may-stop",
        script: "cluster status --may-stop 2",
        roles: &[Held, Short],
        claims: &[Claim::Complete],
        succeeds: false,
        ..PLAIN
    },
    Scene {
        name: "history-import",
        script: "history import --from newer.json && keys import --web3signer-config keys",
        roles: &[Held, Foreign],
        newer: &[Held, Foreign],
        arriving: &[Foreign],
        ..PLAIN
    },
    Scene {
        name: "history-export",
        script: "history export --pubkey {Held},{Deleted} --to out.json",
        claims: &[Claim::Export],
        ..PLAIN
    },
    Scene {
        name: "history-export-complete",
        script: "history export --complete --to out.json",
        claims: &[Claim::Export],
        ..PLAIN
    },
    Scene {
        name: "watermark-show",
        script: "history watermark show",
        claims: &[Claim::Watermarks],
        ..PLAIN
    },
    Scene {
        name: "watermark-raise",
        script: "history watermark raise --all {marks} --yes",
        roles: &[Held, Quiet],
        newer: &[Held, Quiet],
        ..PLAIN
    },
    Scene {
        name: "watermark-high",
        script: "history watermark set-high --epoch 1000 --slot 32000 --yes",
        roles: &[Held],
        claims: &[Claim::HighWatermark],
        ..PLAIN
    },
    Scene {
        name: "take-over",
        script: "keys take-over --web3signer-config keys --yes",
        setting: Setting::Web3Signer,
        roles: &[Held, Foreign],
        newer: &[Held, Foreign],
        arriving: &[Foreign],
        claims: &[Claim::Complete],
        ..PLAIN
    },
    Scene {
        name: "take-over-old-folder",
        script: "keys take-over --web3signer-config keys --yes",
        setting: Setting::Web3Signer,
        roles: &[Held, Deleted, Foreign],
        succeeds: false,
        ..PLAIN
    },
    Scene {
        name: "hand-back",
        script: "keys hand-back {Leaving} --yes",
        setting: Setting::Web3Signer,
        roles: &[Held, Leaving],
        ..PLAIN
    },
    Scene {
        name: "hand-back-departed",
        script: "keys hand-back {Deleted} {Relisted} {Foreign} --yes",
        setting: Setting::Web3Signer,
        roles: &[Held, Deleted, Relisted, Foreign],
        succeeds: false,
        ..PLAIN
    },
    Scene {
        name: "resume",
        script: "cluster resume --at-epoch now --allow-future",
        roles: &[Held, Quiet],
        ..PLAIN
    },
    Scene {
        name: "backup",
        script: "cluster backup --to earlier --passphrase-file PASSPHRASE && keys delete {Leaving} \
                 --slashing-protection-out history && cluster backup --to out.json --passphrase-file PASSPHRASE",
        roles: &[Held, Leaving],
        changes: Some(Changed::Backup),
        ..PLAIN
    },
    Scene {
        name: "rewrap",
        script: "keys rewrap --force-new-data-key --patience {wait}",
        claims: &[Claim::Complete],
        changes: Some(Changed::DataKey),
        ..PLAIN
    },
    Scene {
        name: "revoke-token",
        script: "policy token revoke {token}",
        changes: Some(Changed::Token(path::TOKENS)),
        ..PLAIN
    },
    Scene {
        name: "revoke-join-token",
        script: "cluster join-token --revoke {join-token}",
        changes: Some(Changed::Token(path::JOIN_TOKENS)),
        ..PLAIN
    },
    Scene {
        name: "withdraw",
        script: "policy apply --grant third=viewer && policy apply --withdraw third",
        changes: Some(Changed::Policy),
        ..PLAIN
    },
    Scene {
        name: "transfer-leader",
        script: "cluster transfer-leader --to 3 && cluster transfer-leader --to 2",
        changes: Some(Changed::Leader),
        ..PLAIN
    },
    Scene {
        name: "remove-needed-host",
        script: "cluster remove --id 2",
        roles: &[Held, Short],
        claims: &[Claim::Complete],
        succeeds: false,
        ..PLAIN
    },
    Scene {
        name: "replace-host",
        setting: Setting::LostHost,
        roles: &[Held, Deleted, Foreign],
        claims: &[Claim::Complete, Claim::FreshShares],
        ..PLAIN
    },
    Scene {
        name: "restore",
        script: "restore --yes --backup BACKUP --passphrase-file PASSPHRASE --web3signer-config keys \
                 --deleted {Leaving} --interchange newer.json --allow-future --wait {wait}",
        setting: Setting::LostCluster,
        roles: &[Held, Leaving, Quiet, Foreign],
        newer: &[Held],
        claims: &[Claim::Complete, Claim::Resumed],
        ..PLAIN
    },
    Scene {
        name: "resume-low-source",
        script: "cluster resume --justified-epoch 1",
        roles: &[Quiet, Voting],
        succeeds: false,
        ..PLAIN
    },
    Scene {
        name: "apply-restart",
        script: "apply --restart",
        claims: &[Claim::Complete],
        ..APPLY
    },
    Scene {
        name: "apply-fresh-shares",
        script: "apply --fresh-shares",
        ..APPLY
    },
    Scene {
        name: "apply-replace",
        setting: Setting::Machines(Before::LostHost),
        ..APPLY
    },
    Scene {
        name: "apply-add",
        setting: Setting::Machines(Before::NewHost),
        ..APPLY
    },
    Scene {
        name: "apply-remove",
        setting: Setting::Machines(Before::LeavingHost),
        ..APPLY
    },
    Scene {
        name: "restore-machines",
        script: "restore --backup BACKUP --passphrase-file PASSPHRASE --deleted {Leaving}",
        setting: Setting::Machines(Before::LostCluster),
        roles: &[Held, Leaving, Quiet, Deleted],
        claims: &[Claim::Complete, Claim::Resumed],
        ..PLAIN
    },
];
