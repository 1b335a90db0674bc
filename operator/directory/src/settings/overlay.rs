//! The settings of `shared.yaml` as a tree, and how they are written into a node's configuration.

use consigner_base::error::Result;
use consigner_node::config::tree::{Tree, Value};
use std::collections::BTreeMap;

/// Settings as a tree in which dotted names are expanded into sections, so that each has only one spelling.
pub struct Overlay {
    pub tree: Tree,
    /// Settings that were given two different values. The tree has the later one.
    pub conflicts: Vec<Conflict>,
}

pub struct Conflict {
    pub line: usize,
    pub what: String,
}

impl Overlay {
    pub fn new(written: Tree) -> Self {
        let Value::Map(entries) = written.value else {
            return Self {
                tree: written,
                conflicts: Vec::new(),
            };
        };

        let mut leaves = Vec::new();
        collect_leaves(entries, "", &mut leaves);
        leaves.retain(|(path, leaf)| leaf.value != Value::Null || is_removable(path));

        let mut tree = Tree::map();
        let mut conflicts = Vec::new();
        for (index, (path, leaf)) in leaves.iter().enumerate() {
            let earlier = leaves[..index].iter().find(|(other, other_leaf)| {
                let disagrees = other == path && flow(other_leaf) != flow(leaf);
                disagrees || is_below(path, other) || is_below(other, path)
            });
            if let Some((other, other_leaf)) = earlier {
                conflicts.push(Conflict {
                    line: leaf.line,
                    what: format!(
                        "{path} disagrees with {other} in line {}: keep one of them",
                        other_leaf.line
                    ),
                });
            }
            tree.set(path, leaf.clone());
        }

        Self { tree, conflicts }
    }

    pub fn is_empty(&self) -> bool {
        entries(&self.tree).is_empty()
    }

    /// The settings that a null removes, each with its line.
    pub fn removals(&self) -> Vec<(String, usize)> {
        let mut leaves = Vec::new();
        collect_leaves(entries(&self.tree).to_vec(), "", &mut leaves);
        leaves.retain(|(_, leaf)| leaf.value == Value::Null);
        leaves
            .into_iter()
            .map(|(path, leaf)| (path, leaf.line))
            .collect::<Vec<_>>()
    }

    /// Each setting's value as text, for comparisons that ignore layout and comments.
    pub fn values(&self) -> BTreeMap<String, String> {
        let mut leaves = Vec::new();
        collect_leaves(entries(&self.tree).to_vec(), "", &mut leaves);
        leaves
            .into_iter()
            .map(|(path, leaf)| (path, flow(&leaf)))
            .collect::<BTreeMap<_, _>>()
    }

    /// Writes the settings into a generated configuration. Only the lines that they concern change,
    /// so that the operator can see each change in a comparison with the former file.
    pub fn write_into(&self, generated: &str) -> Result<String> {
        let mut lines: Vec<String> = generated.lines().map(|line| format!("{line}\n")).collect();
        let added = edit(&mut lines, &Tree::parse(generated)?, &self.tree, "")?;
        Ok(lines.concat() + &added)
    }
}

fn collect_leaves(entries: Vec<(String, Tree)>, parent: &str, leaves: &mut Vec<(String, Tree)>) {
    for (name, entry) in entries {
        let path = format!("{parent}{name}");
        match entry.value {
            Value::Map(inner) => collect_leaves(inner, &format!("{path}."), leaves),
            Value::Null | Value::Text(_) | Value::List(_) => leaves.push((path, entry)),
        }
    }
}

/// Whether null removes this setting or section. Any other null is ignored, so that a section whose
/// lines are all commented out does not delete an allowlist or a CA.
fn is_removable(path: &str) -> bool {
    path.rsplit_once('.')
        .is_some_and(|(parent, _)| matches!(parent, "keys.sealer" | "keys.keyholder"))
}

fn is_below(path: &str, section: &str) -> bool {
    path.strip_prefix(section)
        .is_some_and(|rest| rest.starts_with('.'))
}

fn entries(tree: &Tree) -> &[(String, Tree)] {
    match &tree.value {
        Value::Map(entries) => entries,
        Value::Null | Value::Text(_) | Value::List(_) => &[],
    }
}

/// Applies `overlay` to the lines of one generated section, in which every entry is either one line
/// or a further section. Returns the lines of the entries that the section does not have yet.
fn edit(lines: &mut [String], section: &Tree, overlay: &Tree, indent: &str) -> Result<String> {
    let mut added = String::new();
    for (name, value) in entries(overlay) {
        let Some((_, entry)) = entries(section).iter().find(|(known, _)| known == name) else {
            let block = serde_saphyr::to_string(&BTreeMap::from([(name, value)]))?;
            added.extend(block.lines().map(|line| format!("{indent}{line}\n")));
            continue;
        };

        let is_section = entries(entry)
            .iter()
            .any(|(_, tree)| tree.line > entry.line);
        if is_section {
            let below = edit(lines, entry, value, &format!("{indent}  "))?;
            lines[entry.line - 1].push_str(&below);
        } else {
            let mut merged = entry.clone();
            merged.merge(value.clone());
            lines[entry.line - 1] = format!("{indent}{name}: {}\n", flow(&merged));
        }
    }
    Ok(added)
}

/// A value as YAML on one line.
fn flow(tree: &Tree) -> String {
    match &tree.value {
        Value::Null => "null".to_owned(),
        Value::Text(text) if needs_no_quotes(text) => text.clone(),
        Value::Text(text) => serde_json::Value::from(text.as_str()).to_string(),
        Value::List(items) => format!(
            "[{}]",
            items.iter().map(flow).collect::<Vec<_>>().join(", ")
        ),
        Value::Map(entries) => {
            let pairs = entries
                .iter()
                .map(|(name, value)| format!("{name}: {}", flow(value)));
            format!("{{{}}}", pairs.into_iter().collect::<Vec<_>>().join(", "))
        }
    }
}

fn needs_no_quotes(text: &str) -> bool {
    text.starts_with(|first: char| first.is_ascii_alphanumeric())
        && !text.eq_ignore_ascii_case("null")
        && text
            .chars()
            .all(|letter| letter.is_ascii_alphanumeric() || "-_./".contains(letter))
}

#[cfg(test)]
mod tests {
    use super::*;

    const GENERATED: &str = "# head\napi:  # clients\n  admins: [a]  # all\n  tls: {cert: c.pem}\nkeys:\n  sealer: {local: {key-file: k}}\n";

    fn overlay(text: &str) -> Overlay {
        Overlay::new(Tree::parse(text).unwrap())
    }

    #[test]
    fn only_the_lines_of_the_settings_change() {
        let shared = "log.format: json\nkeys.sealer.local:\nkeys: {keyholder: {address: child}}\napi:\n  admins:\n  tls: {crl: [x.pem]}\n";

        assert_eq!(
            overlay(shared).write_into(GENERATED).unwrap(),
            "# head\napi:  # clients\n  admins: [a]  # all\n  tls: {cert: c.pem, crl: [x.pem]}\n\
             keys:\n  keyholder:\n    address: child\n  sealer: {local: null}\nlog:\n  format: json\n"
        );
    }

    #[test]
    fn text_stays_text_in_a_changed_line_and_in_a_new_one() {
        let texts = [
            "null", "~", "", "a, b", "a: b", "#", "*x", "é\"\\", "a\nb\n", " a", "007",
        ];
        for text in texts {
            for name in ["admins", "clients"] {
                let quoted = serde_json::Value::from(text);
                let shared = overlay(&format!("api.{name}: [{quoted}]"));
                let written = overlay(&shared.write_into(GENERATED).unwrap()).tree;

                let api = entries(&entries(&written)[0].1);
                let (_, list) = api.iter().find(|(known, _)| known == name).unwrap();
                assert_eq!(flow(list), flow(&Tree::list([text])), "{name}");
            }
        }
    }

    #[test]
    fn two_spellings_conflict_only_if_they_disagree() {
        for (text, is_conflict) in [
            ("log: {format: json}\nlog.format: text", true),
            ("log: {format: json}\nlog.format: json", false),
            ("log:\nlog.format: json", false),
            (
                "keys: {keyholder: {address: child}}\nkeys.keyholder.address:",
                true,
            ),
            (
                "keys.sealer.local:\nkeys.sealer: {local: {key-file: k}}",
                true,
            ),
            ("keys.sealer.local.key-file: k\nkeys.sealer.local:", true),
        ] {
            let lines: Vec<_> = overlay(text)
                .conflicts
                .iter()
                .map(|conflict| conflict.line)
                .collect();
            assert_eq!(
                lines,
                is_conflict.then_some(2).into_iter().collect::<Vec<_>>(),
                "{text}"
            );
        }
    }
}
