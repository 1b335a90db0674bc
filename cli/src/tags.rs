//! `--tag`, with which a command selects the keys of a tag.

use crate::exit::CommandResult;
use consigner_base::error::Context as _;
use consigner_client::CheckedClient;
use consigner_client::cross_check::{Checked, tags};
use consigner_client::job::failed;
use consigner_rules::PublicKey;
use consigner_rules::command::Rejection;
use consigner_rules::policy::is_valid_name;

pub(crate) fn parse_tag(text: &str) -> Result<String, Rejection> {
    is_valid_name(text)
        .then(|| text.to_owned())
        .ok_or(Rejection::InvalidTag)
}

/// The keys of a tag, or those that belong to none. Deleted keys are among them.
pub(crate) async fn keys_of(
    client: &CheckedClient,
    tag: Option<&str>,
) -> CommandResult<Vec<PublicKey>> {
    match tags::keys_of(client, tag).await.and_then(Checked::certain) {
        Err(error) if error.is_unknown_path() => Err(failed(
            "this node knows no tags: upgrade every member first",
        )),
        keys => Ok(keys.context("the keys of the tag are not known")?),
    }
}

/// Like [`keys_of`], for a command that must not pass for done if it has nothing to work on.
pub(crate) async fn some_keys_of(
    client: &CheckedClient,
    tag: Option<&str>,
) -> CommandResult<Vec<PublicKey>> {
    let keys = keys_of(client, tag).await?;
    match tag {
        _ if !keys.is_empty() => Ok(keys),
        Some(tag) => Err(failed(format!(
            "the tag {tag} has no key that you may list"
        ))),
        None => Err(failed("there is no untagged key that you may list")),
    }
}
