//! The node's keyring, behind handles that cannot sign.

pub(crate) mod describe;
pub(crate) mod held;
pub(crate) mod other_holders;
pub(crate) mod refusals;
pub(crate) mod view;
pub(crate) mod votes;
pub(crate) mod wiring;
