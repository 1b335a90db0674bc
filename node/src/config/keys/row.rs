//! What the table is made of: typed settings, and sections that group them.

use super::types::{self, Directories, Type};
use crate::config::form::Form;
use std::fmt;
use std::ops::Deref;
use std::path::Path;

/// The prefix of the configuration's environment variables.
pub const VARIABLE_PREFIX: &str = "CONSIGNER_";

/// One leaf of the configuration, without the type of its value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Key {
    /// Dotted path in the file, e.g. `api.tls.cert`.
    pub path: &'static str,
    /// The form of its value.
    pub form: Form,
    /// The text that is used if the key is not set.
    pub default: Option<&'static str>,
    /// Whether the node refuses to start if the key is not set.
    pub required: bool,
    /// For `--help` and the reference.
    pub help: &'static str,
}

impl Key {
    /// The environment variable that overrides the file: `CONSIGNER_API_TLS_CERT`.
    #[must_use]
    pub fn variable(&self) -> String {
        format!(
            "{VARIABLE_PREFIX}{}",
            self.path.replace(['.', '-'], "_").to_ascii_uppercase()
        )
    }

    /// The flag that overrides file and environment, without the dashes: `api-tls-cert`.
    #[must_use]
    pub fn flag(&self) -> String {
        self.path.replace('.', "-")
    }
}

impl fmt::Display for Key {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(self.path)
    }
}

/// A key whose value is a `T`.
pub struct Setting<T> {
    key: Key,
    value_type: Type<T>,
}

/// A setting that always has a value.
pub struct Defaulted<T> {
    setting: Setting<T>,
    default: T,
}

pub(super) fn optional<T>(value_type: Type<T>) -> Setting<T> {
    // `section!` fills in path and help.
    let key = Key {
        path: "",
        form: value_type.form,
        default: None,
        required: false,
        help: "",
    };
    Setting { key, value_type }
}

pub(super) fn required<T>(value_type: Type<T>) -> Setting<T> {
    let mut setting = optional(value_type);
    setting.key.required = true;
    setting
}

/// A setting with a default, which is given as a user would write it.
#[expect(
    clippy::expect_used,
    reason = "defaults are constants, and every test that uses the table parses all of them"
)]
pub(super) fn defaulted<T>(value_type: Type<T>, text: impl ToString) -> Defaulted<T> {
    let text = text.to_string();
    let mut setting = optional(value_type);
    let directories = Directories {
        base: Path::new(""),
        credentials: None,
    };
    let default = setting
        .parse(&setting.form.split(&text), directories)
        .expect("a valid default");

    setting.key.default = Some(text.leak());
    Defaulted { setting, default }
}

/// A setting that is one of several words, each of which stands for a value.
pub(super) fn choice<T>(choices: &[(&'static str, T)], default: T) -> Defaulted<T>
where
    T: Copy + PartialEq + Send + Sync + 'static,
{
    let word = choices
        .iter()
        .find(|(_, value)| *value == default)
        .map_or("", |(word, _)| word);
    defaulted(types::one_of(choices), word)
}

impl<T> Setting<T> {
    /// Parses a value, or the items of a list. The error is the message for the user.
    pub(in crate::config) fn parse(
        &self,
        texts: &[String],
        directories: Directories<'_>,
    ) -> Result<T, String> {
        (self.value_type.parse)(texts, directories)
    }
}

impl<T> Defaulted<T> {
    pub(in crate::config) const fn default_value(&self) -> &T {
        &self.default
    }

    /// For rows that [`inherited`] also uses, where they have no default and so may have no value.
    pub(super) fn inheritable(self) -> Setting<T> {
        self.setting
    }
}

impl<T> Deref for Setting<T> {
    type Target = Key;

    fn deref(&self) -> &Key {
        &self.key
    }
}

impl<T> Deref for Defaulted<T> {
    type Target = Setting<T>;

    fn deref(&self) -> &Setting<T> {
        &self.setting
    }
}

/// A setting, or a section of them.
pub(in crate::config) trait Rows {
    /// All keys, in the order of their declaration.
    fn keys(&self) -> Vec<&Key>;

    fn keys_mut(&mut self) -> Vec<&mut Key>;
}

impl<T> Rows for Setting<T> {
    fn keys(&self) -> Vec<&Key> {
        vec![&self.key]
    }

    fn keys_mut(&mut self) -> Vec<&mut Key> {
        vec![&mut self.key]
    }
}

impl<T> Rows for Defaulted<T> {
    fn keys(&self) -> Vec<&Key> {
        self.setting.keys()
    }

    fn keys_mut(&mut self) -> Vec<&mut Key> {
        self.setting.keys_mut()
    }
}

/// Puts `name` in front of the path of every key. An empty name adds no level.
pub(super) fn named<R: Rows>(name: &str, mut rows: R) -> R {
    for key in rows.keys_mut() {
        let path = format!("{}.{}", name.replace('_', "-"), key.path);
        key.path = path.leak().trim_matches('.');
    }
    rows
}

/// Sets the help of the keys that have none yet.
pub(super) fn described<R: Rows>(help: &'static str, mut rows: R) -> R {
    for key in rows.keys_mut() {
        if key.help.is_empty() {
            key.help = help.trim();
        }
    }
    rows
}

/// The same keys without defaults, for a listener that falls back on `api.tls`.
pub(super) fn inherited<R: Rows>(mut rows: R) -> R {
    for key in rows.keys_mut() {
        key.default = None;
        key.help = format!("{} Inherited from api.tls.", key.help).leak();
    }
    rows
}

/// Declares sections: for each a struct, its constructor `new`, and its [`Rows`].
///
/// A field is a setting or another section. Its doc comment is the help. Its name, with `-` for
/// `_`, is the name in the file, unless `as "name"` gives another. With `as ""`, the keys of a
/// section stand directly in the enclosing one.
macro_rules! section {
    ($(
        $section:ident $(($($parameter:ident: $parameter_type:ty),*))? {$(
            $(#[doc = $help:literal])*
            $field:ident $(as $name:literal)?: $field_type:ty = $rows:expr,
        )*}
    )*) => {$(
        pub struct $section {
            $(pub $field: $field_type,)*
        }

        impl $section {
            fn new($($($parameter: $parameter_type),*)?) -> Self {
                Self {$(
                    $field: named(
                        [$($name,)? stringify!($field)][0],
                        described(concat!($($help),*), $rows),
                    ),
                )*}
            }
        }

        impl Rows for $section {
            fn keys(&self) -> Vec<&Key> {
                [$(self.$field.keys()),*].concat()
            }

            fn keys_mut(&mut self) -> Vec<&mut Key> {
                [$(self.$field.keys_mut()),*].into_iter().flatten().collect()
            }
        }
    )*};
}

pub(super) use section;
