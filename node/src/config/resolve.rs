//! Reads typed values from the settings, and collects every problem.
//!
//! Reading never fails. A wrong value is reported and replaced by its default, so that all problems
//! are found in one pass and `doctor` can examine a configuration that has some. No node starts
//! with such a configuration.

use super::error::Problem;
use super::keys::{Defaulted, Key, Setting};
use super::settings::Settings;
use std::net::{Ipv4Addr, SocketAddr};

pub(super) struct Resolver<'s> {
    pub(super) settings: &'s Settings,
    pub(super) problems: Vec<Problem>,
}

impl Resolver<'_> {
    /// The value of a setting; `None` if it has none, or after reporting that it is invalid.
    pub(super) fn get<T>(&mut self, setting: &Setting<T>) -> Option<T> {
        let Some(value) = self.settings.get(setting) else {
            let message = format!("missing; {}", setting.form.allowed());
            self.require(!setting.required, setting, message);
            return None;
        };

        setting
            .parse(&value.texts, self.settings.directories())
            .map_err(|message| self.report_problem(setting.path, message))
            .ok()
    }

    /// The value of a setting; its default after reporting that it is invalid.
    pub(super) fn get_or_default<T: Clone>(&mut self, setting: &Defaulted<T>) -> T {
        self.get(setting)
            .unwrap_or_else(|| setting.default_value().clone())
    }

    /// A number of at most `max`, which must fit into a `T`.
    pub(super) fn value_at_most<T: TryFrom<u64> + Default>(
        &mut self,
        setting: &Defaulted<u64>,
        max: u64,
    ) -> T {
        let number = self.get_or_default(setting);
        self.require(number <= max, setting, format!("must be at most {max}"));
        number.min(max).try_into().unwrap_or_default()
    }

    /// An address to listen on. A missing or invalid one gets port 0, so that it is not also
    /// reported as taken by another listener.
    pub(super) fn listen_address(&mut self, setting: &Setting<SocketAddr>) -> SocketAddr {
        self.get(setting).unwrap_or((Ipv4Addr::LOCALHOST, 0).into())
    }

    pub(super) fn is_set(&self, key: &Key) -> bool {
        self.settings.is_set(key.path)
    }

    pub(super) fn report_problem(&mut self, path: &str, message: impl Into<String>) {
        self.problems.push(Problem::new(
            self.settings.origin(path),
            path,
            message.into(),
        ));
    }

    pub(super) fn require(&mut self, condition: bool, key: &Key, message: impl Into<String>) {
        if !condition {
            self.report_problem(key.path, message);
        }
    }

    /// Reports a key that another setting makes necessary, unless it is set.
    pub(super) fn require_set(&mut self, key: &Key, reason: &str) {
        self.require(self.is_set(key), key, format!("missing; {reason}"));
    }

    /// Reports `key` if `other` is set too.
    pub(super) fn forbid_together(&mut self, key: &Key, other: &Key, reason: &str) {
        let are_both_set = self.is_set(key) && self.is_set(other);
        self.require(
            !are_both_set,
            key,
            format!("cannot be set together with {other}: {reason}"),
        );
    }

    /// Reports those of `keys` that are set, because they have no effect without `enabling_key`.
    pub(super) fn report_ineffective(&mut self, keys: &[&Key], enabling_key: &Key, effect: &str) {
        for key in keys {
            self.require(
                !self.settings.is_overridden(key),
                key,
                format!("set without {enabling_key}: {effect}"),
            );
        }
    }

    /// Reports a section that needs a Cargo feature which this build lacks.
    pub(super) fn require_feature(&mut self, key: &Key, feature: &str, is_built: bool) {
        let message = format!(
            "this program was built without `{feature}`; build it with --features {feature}"
        );
        self.require(is_built, key, message);
    }
}
