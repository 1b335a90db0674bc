//! Warnings: what the operator should know, although the job goes on. Jobs print nothing, so each warning
//! is a value that the caller puts into words.

use crate::principal::Ca;
use std::net::IpAddr;
use std::path::PathBuf;

/// The callback for warnings. It gets each at once, so that none is lost if a later step of the job fails.
pub type Warn<'a> = &'a dyn Fn(Warning);

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Warning {
    /// The new certificates end early, because their CA does. The time is in Unix seconds.
    CaExpires { ca: Ca, at: u64 },
    /// The CA's files were swapped by hand, so no folder trusts it yet.
    CaNotTrusted(Ca),
    /// This certificate could not be issued or collected. The others were.
    NoCertificate { title: String, reason: String },
    /// The cluster could not be asked whether it has a policy.
    PolicyNotChecked { reason: String },
    /// The cluster could not be asked whether it admits this operator.
    OperatorNotChecked { name: String, reason: String },
    /// `api.preferred-client` names none of the directory's clients.
    UnknownPreferredClient(String),
    /// A client's machine is outside the networks that the nodes admit.
    ClientNotAllowed {
        address: IpAddr,
        allowed: Vec<String>,
    },
    /// A generated file was edited, so it is left as it is, and lacks these lines.
    Edited {
        file: PathBuf,
        missing_lines: Vec<String>,
    },
    /// A generated file of the old directory was edited. The restored one has it as generated.
    EditNotCopied(PathBuf),
    /// Keys are split 2 of 3, so one dishonest host can get validators slashed.
    TwoOfThree,
    /// The change is made, but not recorded as a revision yet. `apply` records it too.
    RevisionNotRecorded { reason: String },
}
