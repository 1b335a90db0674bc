//! Decides when a key that came from *key sources* is *withheld*, that is, stops signing. A key
//! source is a folder or a secret store from which a node imports keys by itself.
//!
//! An operator moves a validator away by taking its keystore out of the sources, so the key must
//! then stop. But one source proves nothing: it may be down, or differ from the others by mistake.
//! So a key is withheld once every source that offered it has been read and lacks it. The key may
//! then be signing elsewhere, so only an import lets it sign here again.

use crate::primitives::PublicKey;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The kinds of key source. A node has at most one source of each kind.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum SourceKind {
    KeyConfig,
    Keystores,
    AwsSecrets,
    AzureVault,
    GcpSecrets,
    VaultKv,
}

/// One source of one node. Nodes cannot tell whether they read the same folder, so each node's
/// counts as a source of its own.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Source {
    pub node: u64,
    pub kind: SourceKind,
}

/// What a node has found out about a key in one of its sources.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Finding {
    Offered,
    Lacking,
    /// The node no longer has that source.
    SourceRemoved,
}

/// The sources that have offered one key.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct KeySources {
    /// For each source, whether it still offers the key.
    offers: BTreeMap<Source, bool>,
    is_withheld: bool,
}

impl KeySources {
    pub const fn is_withheld(&self) -> bool {
        self.is_withheld
    }

    /// The sources whose last reading had the key.
    pub fn offering(&self) -> impl Iterator<Item = Source> {
        let offers = self.offers.iter();
        offers.filter_map(|(source, offers)| offers.then_some(*source))
    }

    /// Whether a source has dropped the key.
    pub fn has_left_one(&self) -> bool {
        self.offers.values().any(|offers| !offers)
    }

    pub fn note(&mut self, source: Source, finding: Finding) {
        match finding {
            Finding::Offered => {
                self.offers.insert(source, true);
            }
            Finding::Lacking => {
                if let Some(offers) = self.offers.get_mut(&source) {
                    *offers = false;
                }
                self.withhold_if_all_lack();
            }
            // A removed source was not read, so it does not show that the key has left. If it had
            // the last offer, the key goes on signing without sources.
            Finding::SourceRemoved => {
                self.offers.remove(&source);
                if self.offering().next().is_none() {
                    self.offers.clear();
                }
            }
        }
    }

    /// Forgets the sources of a former member. They can never be read again, so the remaining
    /// sources decide.
    pub fn node_left(&mut self, node: u64) {
        self.offers.retain(|source, _| source.node != node);
        self.withhold_if_all_lack();
    }

    /// Records an import, which lets a withheld key sign again. The sources that have dropped the key no longer count.
    pub fn imported(&mut self) {
        self.offers.retain(|_, offers| *offers);
        self.is_withheld = false;
    }

    /// Moves the offers to `node`, the first node of a restored cluster. Its sources must confirm
    /// them, because the key may have left the sources since the backup.
    pub fn restored_on(&mut self, node: u64) {
        let inherited = self
            .offering()
            .map(|source| (Source { node, ..source }, true));
        self.offers = inherited.collect();
    }

    fn withhold_if_all_lack(&mut self) {
        self.is_withheld |= self.has_left_one() && self.offering().next().is_none();
    }
}

/// What one source held when it was last read. The default is a source that has not been read.
#[derive(Debug, Clone, Default)]
pub struct Contents {
    pub offered: BTreeSet<PublicKey>,
    /// Keys that are there, but cannot be used.
    pub unusable: BTreeSet<PublicKey>,
    /// Whether the source is known to have no other keys: it was read, and every item that failed
    /// has a known key.
    pub is_complete: bool,
}

impl Contents {
    fn lacks(&self, key: &PublicKey) -> bool {
        self.is_complete && !self.offered.contains(key) && !self.unusable.contains(key)
    }
}

/// Findings by source, in the order in which they must be noted. Offers come first, so that a key
/// which moves between two sources of a node is never withheld.
pub type Findings = BTreeMap<(Finding, SourceKind), Vec<PublicKey>>;

/// What a node has to report, because the records differ from the contents of its sources.
///
/// If `lacks_when_removed`, a source that the node no longer has counts as empty. Web3Signer's
/// users expect that of the stand-in, the lone node that runs in Web3Signer's place.
pub fn findings(
    node: u64,
    sources: &BTreeMap<SourceKind, &Contents>,
    records: &BTreeMap<PublicKey, KeySources>,
    lacks_when_removed: bool,
) -> Findings {
    let mut findings = Findings::new();
    let mut add = |finding, kind, key: &PublicKey| {
        findings.entry((finding, kind)).or_default().push(*key);
    };

    for (&kind, contents) in sources {
        let source = Source { node, kind };
        for key in &contents.offered {
            if records
                .get(key)
                .and_then(|record| record.offers.get(&source))
                != Some(&true)
            {
                add(Finding::Offered, kind, key);
            }
        }
    }

    for (key, record) in records {
        for (source, &offers) in record
            .offers
            .iter()
            .filter(|(source, _)| source.node == node)
        {
            let is_lacking = match sources.get(&source.kind) {
                Some(contents) => contents.lacks(key),
                None if lacks_when_removed => true,
                None => {
                    add(Finding::SourceRemoved, source.kind, key);
                    continue;
                }
            };
            if offers && is_lacking {
                add(Finding::Lacking, source.kind, key);
            }
        }
    }
    findings
}

#[cfg(test)]
mod tests {
    use super::Finding::{Lacking, Offered, SourceRemoved};
    use super::SourceKind::{Keystores, VaultKv};
    use super::*;

    const KEY: PublicKey = PublicKey([1; 48]);

    const fn folder(node: u64) -> Source {
        Source {
            node,
            kind: Keystores,
        }
    }

    fn after(notes: &[(u64, Finding)]) -> KeySources {
        let mut sources = KeySources::default();
        for (node, finding) in notes {
            sources.note(folder(*node), *finding);
        }
        sources
    }

    #[test]
    fn a_key_is_withheld_once_every_source_that_offered_it_lacks_it() {
        let cases: [(&[(u64, Finding)], bool); 9] = [
            (&[(1, Lacking)], false),
            (&[(1, Offered), (2, Lacking)], false),
            (&[(1, Offered), (1, Lacking)], true),
            (&[(1, Offered), (2, Offered), (1, Lacking)], false),
            (
                &[(1, Offered), (2, Offered), (1, Lacking), (2, Lacking)],
                true,
            ),
            (&[(1, Offered), (1, SourceRemoved)], false),
            (
                &[
                    (1, Offered),
                    (2, Offered),
                    (1, Lacking),
                    (2, SourceRemoved),
                    (1, Lacking),
                ],
                false,
            ),
            (
                &[(1, Offered), (2, Offered), (2, SourceRemoved), (1, Lacking)],
                true,
            ),
            (&[(1, Offered), (1, Lacking), (1, SourceRemoved)], true),
        ];
        for (notes, is_withheld) in cases {
            assert_eq!(after(notes).is_withheld(), is_withheld, "{notes:?}");
        }
    }

    #[test]
    fn only_an_import_lets_a_withheld_key_sign_again() {
        let mut sources = after(&[(1, Offered), (1, Lacking), (2, Offered)]);
        sources.restored_on(2);
        assert!(sources.is_withheld());
        sources.imported();
        assert_eq!(sources, after(&[(2, Offered)]));

        let mut sources = after(&[(1, Offered), (1, Lacking)]);
        sources.imported();
        assert_eq!(sources, KeySources::default());
    }

    #[test]
    fn the_remaining_members_decide() {
        let mut sources = after(&[(1, Offered)]);
        sources.node_left(1);
        assert_eq!(sources, KeySources::default());

        let mut sources = after(&[(1, Offered), (2, Offered), (1, Lacking)]);
        sources.node_left(2);
        assert!(sources.is_withheld());
    }

    #[test]
    fn a_source_lacks_a_key_only_if_nothing_unread_can_be_that_key() {
        let records = BTreeMap::from([(KEY, after(&[(1, Offered), (2, Offered)]))]);
        let found = |sources: &[(SourceKind, &Contents)], lacks_when_removed| {
            let sources = sources.iter().copied().collect();
            findings(1, &sources, &records, lacks_when_removed)
                .into_keys()
                .collect::<Vec<_>>()
        };
        let contents = |offered: &[PublicKey], unusable: &[PublicKey]| Contents {
            offered: offered.iter().copied().collect(),
            unusable: unusable.iter().copied().collect(),
            is_complete: true,
        };
        let (unread, empty, full) = (
            Contents::default(),
            contents(&[], &[]),
            contents(&[KEY], &[]),
        );

        assert_eq!(found(&[(Keystores, &full)], false), []);
        assert_eq!(found(&[(Keystores, &unread)], true), []);
        assert_eq!(found(&[(Keystores, &contents(&[], &[KEY]))], true), []);
        assert_eq!(found(&[], false), [(SourceRemoved, Keystores)]);
        assert_eq!(found(&[], true), [(Lacking, Keystores)]);
        assert_eq!(
            found(&[(Keystores, &empty), (VaultKv, &unread)], false),
            [(Lacking, Keystores)]
        );
        assert_eq!(
            found(&[(Keystores, &empty), (VaultKv, &full)], false),
            [(Offered, VaultKv), (Lacking, Keystores)]
        );
    }
}
