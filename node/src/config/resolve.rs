//! Reads typed values from the settings, and collects every problem.
//!
//! Reading never fails. A wrong value is reported and replaced by its default, so that all problems
//! are found in one pass and `doctor` can examine a configuration that has some. No node starts
//! with such a configuration.

use super::error::Problem;
use super::keys::{self, Form, KEYS};
use super::settings::Settings;
use super::values;
use std::fmt::Display;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::time::Duration;

pub(super) struct Resolver<'s> {
    pub(super) settings: &'s Settings,
    pub(super) problems: Vec<Problem>,
}

impl Resolver<'_> {
    /// The value of a key; `None` if it has none, or after reporting why `parse` refused it.
    pub(super) fn checked<T, E: Display>(
        &mut self,
        path: &str,
        parse: impl FnOnce(&[String]) -> Result<T, E>,
    ) -> Option<T> {
        let key = keys::find(path)?;
        let Some(setting) = self.settings.get(key) else {
            self.require(
                !key.required,
                path,
                format!("missing; {}", key.form.allowed()),
            );
            return None;
        };

        parse(&setting.texts)
            .map_err(|error| self.complain(path, error.to_string()))
            .ok()
    }

    /// Like [`Self::checked`], for a parser that returns no error message. The message is built
    /// from the key's form instead.
    pub(super) fn list<T>(
        &mut self,
        path: &str,
        parse: impl FnOnce(&[String]) -> Option<T>,
    ) -> Option<T> {
        let allowed = keys::find(path)?.form.allowed();
        // It is safe to quote the value, because no setting holds a secret.
        let mismatch =
            |texts: &[String]| format!("\"{}\" is invalid; expected {allowed}", texts.join(","));
        self.checked(path, |texts| parse(texts).ok_or_else(|| mismatch(texts)))
    }

    pub(super) fn optional<T>(
        &mut self,
        path: &str,
        parse: impl FnOnce(&str) -> Option<T>,
    ) -> Option<T> {
        self.list(path, |texts| parse(texts.first()?))
    }

    /// The value of a key that is required or has a default.
    pub(super) fn value<T: Default>(&mut self, path: &str, parse: impl Fn(&str) -> Option<T>) -> T {
        self.optional(path, &parse)
            .or_else(|| parse(keys::find(path)?.default?))
            .unwrap_or_default()
    }

    pub(super) fn number<T: TryFrom<u64> + Default>(&mut self, path: &str) -> T {
        let min = keys::find(path)
            .is_some_and(|key| key.form == Form::Id)
            .into();
        self.value(path, |text| values::number(text, min)?.try_into().ok())
    }

    pub(super) fn number_up_to<T: TryFrom<u64> + Default>(&mut self, path: &str, max: u64) -> T {
        let number: u64 = self.number(path);
        self.require(number <= max, path, format!("must be at most {max}"));
        number.min(max).try_into().unwrap_or_default()
    }

    pub(super) fn switch(&mut self, path: &str) -> bool {
        self.value(path, values::switch)
    }

    pub(super) fn duration(&mut self, path: &str) -> Duration {
        self.value(path, values::duration)
    }

    pub(super) fn text(&mut self, path: &str) -> Option<String> {
        self.optional(path, values::text)
    }

    pub(super) fn word(&mut self, path: &str) -> Option<&'static str> {
        let Form::Word(words) = keys::find(path)?.form else {
            return None;
        };
        self.optional(path, |text| values::word(text, words))
    }

    pub(super) fn path(&mut self, path: &str) -> Option<PathBuf> {
        let base = self.settings.base();
        self.optional(path, |text| (!text.is_empty()).then(|| base.join(text)))
    }

    pub(super) fn paths(&mut self, path: &str) -> Option<Vec<PathBuf>> {
        let base = self.settings.base();
        self.list(path, |texts| {
            Some(texts.iter().map(|text| base.join(text)).collect())
        })
    }

    pub(super) fn address(&mut self, path: &str) -> SocketAddr {
        self.optional(path, values::listen)
            .unwrap_or((Ipv4Addr::LOCALHOST, 0).into())
    }

    pub(super) fn is_set(&self, path: &str) -> bool {
        self.settings.is_set(path)
    }

    pub(super) fn complain(&mut self, path: &str, what: impl Into<String>) {
        self.problems
            .push(Problem::new(self.settings.origin(path), path, what.into()));
    }

    pub(super) fn require(&mut self, condition: bool, path: &str, message: impl Into<String>) {
        if !condition {
            self.complain(path, message);
        }
    }

    /// Reports a key that another setting makes necessary, unless it is set.
    pub(super) fn needs(&mut self, path: &str, reason: &str) {
        self.require(self.is_set(path), path, format!("missing; {reason}"));
    }

    /// Reports `path` if `other` is set too.
    pub(super) fn excludes(&mut self, path: &str, other: &str, reason: &str) {
        let are_both_set = self.is_set(path) && self.is_set(other);
        self.require(
            !are_both_set,
            path,
            format!("cannot be set together with {other}: {reason}"),
        );
    }

    /// Reports the keys selected by `applies`, which have no effect because `switch` is not set. A
    /// value equal to the default is accepted, because copies of an earlier example file list all
    /// defaults.
    pub(super) fn unused(&mut self, applies: impl Fn(&str) -> bool, switch: &str, effect: &str) {
        for key in KEYS.iter().filter(|key| applies(key.path)) {
            let is_overridden = self.is_set(key.path)
                && key.default != Some(&self.settings.texts(key.path).join(","));
            self.require(
                !is_overridden,
                key.path,
                format!("set without {switch}: {effect}"),
            );
        }
    }

    /// Reports a section that needs a Cargo feature which this build lacks.
    pub(super) fn needs_feature(&mut self, path: &str, feature: &str, is_built: bool) {
        let message = format!(
            "this program was built without `{feature}`; build it with --features {feature}"
        );
        self.require(is_built, path, message);
    }
}
