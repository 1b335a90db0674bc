//! The result of `consigner keys import`: a line for each key, totals, and the exit code.

use crate::enclave::Encryption;
use crate::exit::Exit;
use crate::output;
use crate::records::print_escaped;
use consigner_rules::PublicKey;
use serde::Serialize;

pub(super) const DUPLICATE: &str = "duplicate";
pub(super) const SKIPPED: &str = "skipped";

pub(in crate::keys) const MAY_SIGN_HERE: &str = "a key that failed may sign here all the same. Run `consigner keys delete` for it \
     before it signs elsewhere";

pub(super) const STILL_HERE: &str = "a key that failed may sign here all the same, with the shares that it has. Correct \
     what its line says, and repeat the repair";

/// What happened to one key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(in crate::keys) struct KeyOutcome {
    /// File or name of the secret.
    pub(in crate::keys) origin: String,
    /// The validator, if known.
    pub(in crate::keys) pubkey: Option<PublicKey>,
    /// `imported`, `duplicate`, `skipped` or `error`.
    pub(in crate::keys) status: &'static str,
    /// The reason for the status.
    pub(in crate::keys) message: Option<String>,
}

/// What happened to all keys.
#[derive(Debug, Default, Serialize)]
pub(in crate::keys) struct ImportReport {
    data: Vec<KeyOutcome>,
    imported: usize,
    duplicate: usize,
    error: usize,
    #[serde(skip_serializing_if = "Option::is_none")]
    skipped: Option<usize>,
    /// Files that look like keys or histories, and were not read.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) warnings: Vec<String>,
    /// Why the import was aborted, if it was.
    pub(super) stopped: Option<String>,
    /// The weakest encryption with which any secret was sent.
    pub(super) encryption: Option<Encryption>,
    /// Errors that are about a whole source, not about a key.
    #[serde(skip)]
    pub(super) sources_failed: usize,
    /// Whether a key may have reached the cluster, whatever the answers were.
    #[serde(skip)]
    pub(super) may_have_delivered: bool,
}

impl KeyOutcome {
    pub(in crate::keys) const fn failed(
        origin: String,
        pubkey: Option<PublicKey>,
        reason: String,
    ) -> Self {
        Self {
            origin,
            pubkey,
            status: "error",
            message: Some(reason),
        }
    }

    pub(super) const fn duplicate(
        origin: String,
        pubkey: Option<PublicKey>,
        reason: String,
    ) -> Self {
        Self {
            origin,
            pubkey,
            status: DUPLICATE,
            message: Some(reason),
        }
    }

    /// Keeps the message unless there is another reason.
    pub(super) fn skipped(self, reason: Option<&str>) -> Self {
        Self {
            status: SKIPPED,
            message: reason.map(str::to_owned).or(self.message),
            ..self
        }
    }

    /// Adds a remark to the message.
    pub(super) fn append(&mut self, remark: &str) {
        self.message = Some(format!(
            "{}; {remark}",
            self.message.as_deref().unwrap_or_default()
        ));
    }

    fn print(&self) {
        let key = output::cell(self.pubkey);
        let reason = self
            .message
            .as_deref()
            .map(|reason| format!(": {reason}"))
            .unwrap_or_default();
        print_escaped(&format!(
            "{:<9}  {key}  {}{reason}",
            self.status, self.origin
        ));
    }
}

impl ImportReport {
    pub(super) fn add(&mut self, outcome: KeyOutcome, quiet: bool) {
        match outcome.status {
            "imported" => self.imported += 1,
            DUPLICATE => self.duplicate += 1,
            SKIPPED => *self.skipped.get_or_insert(0) += 1,
            _ => self.error += 1,
        }

        if !quiet {
            outcome.print();
        }
        self.data.push(outcome);
    }

    /// Whether nothing was found: no key, and no file that should have held one.
    pub(super) const fn is_empty(&self) -> bool {
        self.data.is_empty() && self.stopped.is_none()
    }

    pub(in crate::keys) fn print_totals(&self) {
        self.encryption.into_iter().for_each(Encryption::print);
        let skipped = self.skipped.map(|count| format!(", {count} skipped"));
        output::line(&format!(
            "{} imported, {} duplicate, {} error{}",
            self.imported,
            self.duplicate,
            self.error,
            skipped.unwrap_or_default()
        ));
        if let Some(reason) = &self.stopped {
            output::stderr_line(&format!(
                "aborted: {reason}; repeat the command to continue"
            ));
        }
    }

    /// An error in an individual key gives [`Exit::Partly`], even if it was the only key.
    pub(in crate::keys) fn exit_code(&self) -> Exit {
        match (&self.stopped, self.imported + self.duplicate, self.error) {
            (None, _, 0) => Exit::Done,
            (Some(_), 0, _) if !self.may_have_delivered => Exit::Failed,
            (None, 0, errors) if errors == self.sources_failed => Exit::Failed,
            _ => Exit::Partly,
        }
    }
}
