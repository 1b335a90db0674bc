//! The table of settings. The YAML reader, the `CONSIGNER_*` variables, the flags of
//! `consigner run` and `docs/reference/settings.md` are all made from it.

mod row;
pub mod table;
#[cfg(test)]
mod tests;
mod types;

pub use super::form::{Form, NETWORKS};
pub(super) use row::Rows;
pub use row::{Defaulted, Key, Setting, VARIABLE_PREFIX};
pub use table::TABLE;
pub(super) use types::Directories;

use std::sync::LazyLock;

/// All keys of [`TABLE`], in its order.
pub static KEYS: LazyLock<Vec<Key>> = LazyLock::new(|| TABLE.keys().into_iter().copied().collect());

/// The key of this path.
#[must_use]
pub fn find(path: &str) -> Option<&'static Key> {
    KEYS.iter().find(|key| key.path == path)
}

/// Whether this path is a section, with keys below it.
#[must_use]
pub fn is_section(path: &str) -> bool {
    KEYS.iter().any(|key| {
        key.path
            .strip_prefix(path)
            .is_some_and(|rest| rest.starts_with('.'))
    })
}
