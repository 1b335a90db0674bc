//! The mechanical changes to an answer.

use super::exchange::{Exchange, children_mut, key_of, replace};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

/// In a path, every entry of a list.
const EACH: &str = "*";

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Change {
    /// The node follows the call, but the answer is this error.
    Lost(u16),
    /// The node does not get the call, and the answer is this error.
    Refused(u16),
    /// The node does not get the call, and the answer is that of the honest run.
    Feigned,
    /// The answer is the route's previous one.
    Outdated,
    /// Every list is empty.
    Emptied,
    /// No list has an entry for this key.
    Dropped(String),
    /// Every list says of the first key what it says of the second, or has said in the honest run.
    Likened(String, String),
    /// The values at this path are changed.
    Edited(String, Edit),
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Edit {
    /// Null, in place of anything.
    Removed,
    /// Zero, or nothing in a text or a list.
    Cleared,
    /// One less, or the opposite.
    Lowered,
    /// One more, or another digit.
    Raised,
    /// The highest number.
    Huge,
    /// A word that the program uses in such a field.
    Word(String),
}

/// The entries that the honest run has shown, by route, path of the list, and key.
#[derive(Default)]
pub struct Entries(BTreeMap<(String, String, String), Value>);

/// The words that answers have had, by the name of their field.
#[derive(Default)]
pub struct Words(BTreeMap<String, BTreeSet<String>>);

impl Change {
    /// Changes the parts of an answer. The other changes concern it as a whole.
    pub fn edit(&self, exchange: &mut Exchange, known: &Entries) {
        let named = exchange.named_keys();
        let route = &exchange.route;
        walk(
            &mut exchange.answer,
            "",
            &mut |path, value| match (self, value) {
                (Self::Edited(at, edit), value) if at == path => edit.apply(value),
                (Self::Emptied, Value::Array(list)) if !list.iter().any(Value::is_number) => {
                    list.clear()
                }
                (Self::Dropped(key), Value::Array(list)) => {
                    if let Some(index) = position(list, key, &named) {
                        list.remove(index);
                    }
                }
                (Self::Likened(key, model), Value::Array(list)) => {
                    let earlier = known
                        .0
                        .get(&(route.clone(), path.to_owned(), model.clone()));
                    liken(list, [key, model], earlier, &named);
                }
                _ => {}
            },
        );
    }

    /// Every edit of every value in an answer.
    pub fn edits_of(exchange: &Exchange, words: &Words) -> BTreeSet<Self> {
        let mut changes = BTreeSet::new();
        walk(&mut exchange.answer.clone(), "", &mut |path, value| {
            let words = words.0.get(field_of(path)).into_iter().flatten();
            let edits = [
                Edit::Removed,
                Edit::Cleared,
                Edit::Lowered,
                Edit::Raised,
                Edit::Huge,
            ];
            let mut results = vec![value.clone()];
            for edit in edits.into_iter().chain(words.cloned().map(Edit::Word)) {
                let mut edited = value.clone();
                edit.apply(&mut edited);
                if !results.contains(&edited) {
                    results.push(edited);
                    changes.insert(Self::Edited(path.to_owned(), edit));
                }
            }
        });
        changes
    }
}

impl Edit {
    fn apply(&self, value: &mut Value) {
        let number = value.as_u64().or_else(|| value.as_str()?.parse().ok());
        if let Some(number) = number.and_then(|number| self.of_number(number)) {
            *value = if value.is_string() {
                json!(number.to_string())
            } else {
                json!(number)
            };
            return;
        }

        match (self, value) {
            (Self::Removed, value) => *value = Value::Null,
            (Self::Cleared, Value::String(text)) => text.clear(),
            (Self::Cleared, Value::Array(list)) => list.clear(),
            (Self::Lowered, Value::Bool(flag)) => *flag = !*flag,
            (Self::Lowered, Value::Array(list)) => drop(list.pop()),
            (Self::Raised, Value::Array(list)) => list.extend(list.first().cloned()),
            (Self::Raised, Value::String(text)) => {
                let other = if text.pop() == Some('0') { '1' } else { '0' };
                text.push(other);
            }
            (Self::Word(word), Value::String(text)) => text.clone_from(word),
            _ => {}
        }
    }

    const fn of_number(&self, number: u64) -> Option<u64> {
        match self {
            Self::Cleared => Some(0),
            Self::Lowered => Some(number.saturating_sub(1)),
            Self::Raised => Some(number.saturating_add(1)),
            Self::Huge => Some(u64::MAX),
            Self::Removed | Self::Word(_) => None,
        }
    }
}

impl Entries {
    pub fn learn(&mut self, exchange: &Exchange, keys: &[String]) {
        let named = exchange.named_keys();
        walk(&mut exchange.answer.clone(), "", &mut |path, value| {
            let Value::Array(list) = value else { return };
            for key in keys {
                if let Some(index) = position(list, key, &named) {
                    let place = (exchange.route.clone(), path.to_owned(), key.clone());
                    self.0.entry(place).or_insert_with(|| list[index].clone());
                }
            }
        });
    }
}

impl Words {
    pub fn learn(&mut self, exchange: &Exchange) {
        walk(&mut exchange.answer.clone(), "", &mut |path, value| {
            let is_word = |text: &&str| {
                text.chars()
                    .all(|letter| letter.is_ascii_alphabetic() || letter == '_')
            };
            if let Some(word) = value.as_str().filter(is_word) {
                self.0
                    .entry(field_of(path).to_owned())
                    .or_default()
                    .insert(word.to_owned());
            }
        });
    }
}

fn liken(
    list: &mut Vec<Value>,
    [key, model]: [&String; 2],
    earlier: Option<&Value>,
    named: &[String],
) {
    let present = position(list, model, named).map(|index| &list[index]);
    let Some(mut entry) = present.or(earlier).cloned() else {
        return list.retain(|entry| key_of(entry) != Some(key));
    };

    replace(&mut entry, &[(json!(model).to_string(), json!(key))].into());
    match position(list, key, named) {
        Some(index) => list[index] = entry,
        None if key_of(&entry).is_some() => list.push(entry),
        None => {}
    }
}

/// Where a list speaks of a key: by its name, or else in the order of the request.
fn position(list: &[Value], key: &str, named: &[String]) -> Option<usize> {
    if list.len() == named.len()
        && list
            .iter()
            .all(|entry| entry.is_object() && key_of(entry).is_none())
    {
        return named.iter().position(|named| named == key);
    }
    list.iter().position(|entry| key_of(entry) == Some(key))
}

fn field_of(path: &str) -> &str {
    path.rsplit('/')
        .find(|segment| *segment != EACH)
        .unwrap_or_default()
}

fn walk(value: &mut Value, path: &str, visit: &mut impl FnMut(&str, &mut Value)) {
    visit(path, value);
    if let Value::Object(fields) = value {
        for (name, field) in fields {
            // A map by numbers is a list in all but its form.
            let name = if name.parse::<u64>().is_ok() {
                EACH
            } else {
                name
            };
            walk(field, &format!("{path}/{name}"), visit);
        }
        return;
    }
    for entry in children_mut(value) {
        walk(entry, &format!("{path}/{EACH}"), visit);
    }
}
