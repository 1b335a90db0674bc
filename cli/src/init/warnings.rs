//! Words the warnings of the directory's jobs.

use crate::output;
use consigner_base::time::format_secs;
use consigner_directory::Warning;
use consigner_directory::shared::SETTINGS_FILE;

pub(crate) fn warn(warning: Warning) {
    describe(warning).lines().for_each(output::stderr_line);
}

fn describe(warning: Warning) -> String {
    match warning {
        Warning::CaExpires { ca, at } => format!(
            "warning: the {0}' CA expires at {1}, and so do its certificates: replace it, starting \
             with `consigner init renew --add-ca {0}`",
            ca.name(),
            format_secs(at)
        ),
        Warning::CaNotTrusted(ca) => format!(
            "warning: the {}' CA is a new one, and nobody trusts it yet. A running cluster will not \
             sign from the moment you deploy the first new folder until you have deployed the last \
             one. To avoid that, restore this directory from your copy and follow \
             docs/runbooks/certificates.md#replace-a-ca",
            ca.name()
        ),
        Warning::NoCertificate { title, reason } => {
            format!("could not install a certificate for {title}: {reason}")
        }
        Warning::PolicyNotChecked { reason } => not_checked("has a policy", &reason),
        Warning::OperatorNotChecked { name, reason } => {
            not_checked(&format!("admits {name}"), &reason)
        }
        Warning::UnknownPreferredClient(name) => format!(
            "warning: api.preferred-client is {name}, but this directory has no such client: correct \
             {SETTINGS_FILE}, or add the client with `consigner init client`"
        ),
        Warning::ClientNotAllowed { address, allowed } => format!(
            "warning: the nodes admit only {}. Unless {address} calls from one of those, set \
             api.ip-allowlist in {SETTINGS_FILE}",
            allowed.join(", ")
        ),
        Warning::Edited {
            file,
            missing_lines,
        } => {
            let ending = if missing_lines.is_empty() {
                ".".to_owned()
            } else {
                format!("; it needs:\n{}", missing_lines.join("\n"))
            };
            format!(
                "warning: {} was edited or written by another version, so it is left as it is{ending}\n\
                 To regenerate it, delete it and run `consigner init update`. Settings for nodes belong \
                 in {SETTINGS_FILE}.",
                file.display()
            )
        }
        Warning::EditNotCopied(file) => format!(
            "warning: {} was edited or written by another version, and those changes were not copied \
             to the new directory. Put settings for nodes into {SETTINGS_FILE} there, and run \
             `consigner init update`",
            file.display()
        ),
        Warning::TwoOfThree => {
            "warning: with three hosts, 2 of 3 shares sign. Root on one host gets no key, but can \
             get your validators slashed, and so can one unnoticed rollback of a disk. Four hosts \
             prevent both"
                .to_owned()
        }
        Warning::RevisionNotRecorded { reason } => format!("warning: {reason}"),
    }
}

fn not_checked(condition: &str, reason: &str) -> String {
    format!(
        "warning: make sure that the cluster {condition} before you hand out the folders. The cluster \
         could not be queried: {reason}"
    )
}
