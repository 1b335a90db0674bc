//! Selects the fork whose SSZ shape an object has. This never affects the domain, which comes from
//! `fork_info` alone.
//!
//! The chain takes precedence over our fork schedule, because a fork's date may have moved since
//! this binary or the network file was made.
//!
//! - A bare object has the fork whose version `fork_info` gives for its slot. An unknown version is
//!   rejected.
//! - `{version, data}` has the fork named by `version` (case-insensitive). If that fork is
//!   scheduled, its shape must match that of `fork_info` or of the calendar; only the name may
//!   differ (Electra and Fulu share a shape).

use super::cursor::Cursor;
use super::domain::{ForkInfo, check_fork_is_known};
use super::error::ParseError;
use super::schema::Schema;
use crate::network::{Fork, Network};
use crate::primitives::Slot;

/// An object and the version beside it, if it has one.
pub(super) struct Versioned<'j, 'p> {
    /// The object itself.
    pub(super) data: Cursor<'j, 'p>,
    /// The fork that the request names, and the field that names it.
    pub(super) version: Option<(Fork, Cursor<'j, 'p>)>,
}

/// Unwraps `{version, data}`. A payload without a `version` is the bare object. `first_fork` is the
/// fork that introduced the object; earlier versions are rejected.
pub(super) fn unwrap_versioned<'j, 'p, 's>(
    payload: &'s Cursor<'j, 'p>,
    first_fork: Fork,
) -> Result<Versioned<'j, 's>, ParseError>
where
    'p: 's,
{
    let Some(version) = payload.optional_field("version")? else {
        return Ok(Versioned {
            data: *payload,
            version: None,
        });
    };

    let name = version.text()?;
    let accepted_forks = || Fork::ALL.iter().copied().filter(|fork| *fork >= first_fork);
    match accepted_forks().find(|fork| fork.name().eq_ignore_ascii_case(name)) {
        Some(fork) => Ok(Versioned {
            data: payload.field("data")?,
            version: Some((fork, version)),
        }),
        None => Err(version.unknown_name_error("version", name, accepted_forks().map(Fork::name))),
    }
}

/// Selects the object's schema by the rules in the module documentation. `schema` maps each fork to
/// its schema; two forks have the same shape if it returns the same static for both.
pub(super) fn select_schema(
    object: &Versioned<'_, '_>,
    slot: Slot,
    body: &Cursor<'_, '_>,
    network: &Network,
    schema: fn(Fork) -> &'static Schema,
) -> Result<&'static Schema, ParseError> {
    let fork_info = ForkInfo::read(body)?;
    let version = fork_info.version_at(network.epoch_at_slot(slot));

    let scheduled_fork = network.fork_at_slot(slot);
    let chain_fork = match network.fork_of_version(version) {
        // From Deneb on, the fork that `fork_info` names overrides our schedule. The dates of
        // earlier forks no longer move, so the schedule is used for them. It is also used if the
        // scheduled fork has this same version, because a network file may give one version to
        // several forks.
        Some(named_fork)
            if named_fork >= Fork::Deneb
                && network.fork_version(scheduled_fork) != Some(version) =>
        {
            named_fork
        }
        Some(_) | None => scheduled_fork,
    };
    let has_expected_schema = |fork: Fork| {
        [chain_fork, scheduled_fork]
            .into_iter()
            .any(|other| std::ptr::eq(schema(fork), schema(other)))
    };

    match &object.version {
        None => {
            check_fork_is_known(version, fork_info.genesis_validators_root, network)?;
            Ok(schema(chain_fork))
        }
        Some((fork, version_field))
            if network.is_scheduled(*fork) && !has_expected_schema(*fork) =>
        {
            Err(version_field.error(format!(
                "{fork} is the wrong fork for slot {slot}, which belongs to {chain_fork} on this \
                 network"
            )))
        }
        Some((fork, _)) => Ok(schema(*fork)),
    }
}
