//! The keys that a command names: one by one, in a file, or by their tag.

use crate::exit::CommandResult;
use crate::history::read_key_list;
use crate::tags::{parse_tag, some_keys_of};
use clap::Args;
use consigner_client::CheckedClient;
use consigner_client::job::usage;
use consigner_rules::PublicKey;
use std::collections::HashSet;
use std::path::PathBuf;

/// `--pubkey` and `--pubkey-file`, and keys without a flag.
#[derive(Debug, Args)]
pub(super) struct NamedKeys {
    /// Public keys of validators, comma-separated
    #[arg(long, value_name = "PUBKEY", value_delimiter = ',', required_unless_present_any = ["public_keys", "from_file"])]
    pubkey: Vec<PublicKey>,
    /// Public keys as positional arguments, like --pubkey
    #[arg(value_name = "PUBKEY")]
    public_keys: Vec<PublicKey>,
    /// File with public keys, one per line; # begins a comment
    #[arg(long = "pubkey-file", visible_alias = "from-file", value_name = "FILE")]
    from_file: Option<PathBuf>,
}

impl NamedKeys {
    /// Each key once, in the order given.
    pub(super) fn all(&self) -> Result<Vec<PublicKey>, String> {
        let mut found = [self.pubkey.as_slice(), &self.public_keys].concat();
        if let Some(file) = &self.from_file {
            found.extend(read_key_list(file)?);
        }

        let mut seen = HashSet::new();
        found.retain(|public_key| seen.insert(*public_key));
        if found.is_empty() {
            Err("no public key given".to_owned())
        } else {
            Ok(found)
        }
    }
}

/// The ids of the arguments of [`NamedKeys`].
pub(super) const NAMED: [&str; 3] = ["pubkey", "public_keys", "from_file"];

/// [`NamedKeys`], or `--tag`.
#[derive(Debug, Args)]
#[command(mut_arg("pubkey", |arg| arg.required_unless_present("tag")))]
pub(super) struct ChosenKeys {
    #[command(flatten)]
    named: NamedKeys,
    /// All keys of this tag
    #[arg(long, value_name = "TAG", value_parser = parse_tag, conflicts_with_all = NAMED)]
    pub(super) tag: Option<String>,
}

impl ChosenKeys {
    /// Each key once. Those of a tag include the ones that were deleted.
    pub(super) async fn all(&self, client: &CheckedClient) -> CommandResult<Vec<PublicKey>> {
        match &self.tag {
            Some(tag) => some_keys_of(client, Some(tag)).await,
            None => self.named.all().map_err(usage),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_list_of_keys_may_have_comments_and_names_bad_lines() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("list");
        let key = PublicKey([7; 48]);
        let named = NamedKeys {
            pubkey: vec![key],
            public_keys: vec![key],
            from_file: Some(file.clone()),
        };

        std::fs::write(&file, format!("# leaving\n\n{key}  # first\n")).unwrap();
        assert_eq!(named.all(), Ok(vec![key]), "once");

        std::fs::write(&file, format!("{key}\n0x12\n")).unwrap();
        assert!(named.all().unwrap_err().contains("list:2: no public key"));
    }
}
