//! Clusters of `init --threshold`, through the real commands.

pub(super) mod cluster;
mod exits;
mod files;
mod gathered;
#[path = "../../../../../chaos-tests/tests/integration/common/image.rs"]
mod image;
pub(super) mod life;
#[cfg(feature = "postgres")]
mod moves;
mod one_host;
mod orders;
pub(super) mod relay;
mod renewal;
mod repair;
mod secrets;
mod signing;
mod split;
mod tap;
