//! Counts the signing and the silent keys of each tag. Only the policy's tags are counted, which bounds the metrics.

use consigner_rules::policy::is_valid_name;
use consigner_rules::{PublicKey, State};
use consigner_wire::TagCount;
use std::collections::BTreeMap;

const METRIC: &str = "consigner_tag_validators";

/// `keys` says of each key whether it signs. A key counts for every tag that it belongs to, and those without any
/// come first.
pub(crate) fn count(state: &State, keys: impl Iterator<Item = (PublicKey, bool)>) -> Vec<TagCount> {
    let Some(policy) = state.policy().filter(|policy| !policy.tags.is_empty()) else {
        return Vec::new();
    };

    let mut counts = BTreeMap::new();
    let mut listed: BTreeMap<&PublicKey, Vec<&str>> = BTreeMap::new();
    for (tag, keys) in &policy.tags {
        counts.insert(Some(tag.as_str()), (0, 0));
        for key in keys {
            listed.entry(key).or_default().push(tag);
        }
    }

    for (key, is_signing) in keys {
        let own = state
            .key_tags()
            .of(&key)
            .filter(|tag| policy.tags.contains_key(*tag));
        let others = listed.get(&key).into_iter().flatten().map(|tag| Some(*tag));
        let own_row = (own.is_some() || !listed.contains_key(&key)).then_some(own);
        for tag in others.filter(|tag| *tag != own).chain(own_row) {
            let (signing, silent) = counts.entry(tag).or_default();
            *if is_signing { signing } else { silent } += 1;
        }
    }

    let rows = counts.into_iter().map(|(tag, (signing, silent))| TagCount {
        tag: tag.map(str::to_owned),
        signing,
        silent,
    });
    rows.collect()
}

/// The series in Prometheus' text format. A member could write any name into the log, and only a valid one needs
/// no escaping.
pub(crate) fn series(counts: &[TagCount]) -> String {
    let mut text = String::new();
    if !counts.is_empty() {
        text = format!(
            "# HELP {METRIC} Validators of each tag of the policy, by whether they have attested in the last 3 \
             epochs\n# TYPE {METRIC} gauge\n"
        );
    }
    for count in counts
        .iter()
        .filter(|count| count.tag.as_deref().is_none_or(is_valid_name))
    {
        let tag = count.label();
        for (state, keys) in [("signing", count.signing), ("silent", count.silent)] {
            text += &format!("{METRIC}{{tag=\"{tag}\",state=\"{state}\"}} {keys}\n");
        }
    }
    text
}
