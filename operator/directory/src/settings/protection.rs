//! Removes the settings of doppelganger protection from a configuration, for a host that still runs 0.5.0.
//! That release does not know them, and would refuse to start.

use super::overlay::Overlay;
use consigner_node::config::keys::TABLE;
use consigner_node::config::tree::{Tree, Value};
use zeroize::Zeroizing;

/// Whether 0.5.0 lacks this setting.
pub fn is_new(setting: &str) -> bool {
    [
        TABLE.beacon.url.path,
        TABLE.cluster.doppelganger_protection.path,
    ]
    .contains(&setting)
}

/// Returns a node's configuration without the settings that 0.5.0 lacks; `None` if it has none of them.
pub fn left_out(config: &str) -> Option<Zeroizing<Vec<u8>>> {
    let complete = Overlay::new(Tree::parse(config).ok()?).tree;
    let mut reduced = complete.clone();
    remove_new_settings(&mut reduced, "");
    if reduced == complete {
        return None;
    }

    let head =
        "# Without the settings of doppelganger protection, which this host's program lacks.\n";
    let text = head.to_owned() + &serde_saphyr::to_string(&reduced).ok()?;
    Some(Zeroizing::new(text.into_bytes()))
}

fn remove_new_settings(section: &mut Tree, parent: &str) {
    let Value::Map(entries) = &mut section.value else {
        return;
    };
    entries.retain_mut(|(name, entry)| {
        let path = format!("{parent}{name}");
        remove_new_settings(entry, &format!("{path}."));
        !is_new(&path) && entry.value != Value::Map(Vec::new())
    });
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::settings::values;

    #[test]
    fn only_the_new_settings_are_left_out() {
        let kept = "cluster: {id: \"00ff\"}\napi: {admins: [a, b]}\n";
        assert!(left_out(kept).is_none());

        let config = "cluster: {id: \"00ff\", doppelganger-protection: false}\n\
                      beacon.url: [\"http://a\"]\napi: {admins: [a, b]}\n";
        let reduced = String::from_utf8(left_out(config).unwrap().to_vec()).unwrap();
        assert!(!reduced.contains("beacon"), "{reduced}");
        assert_eq!(values(&reduced).unwrap(), values(kept).unwrap());
    }
}
