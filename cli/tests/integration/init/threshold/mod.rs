//! Clusters of `init --threshold`, through the real commands.

pub(super) mod cluster;
mod files;
#[path = "../../../../../chaos-tests/tests/integration/common/image.rs"]
mod image;
mod life;
#[cfg(feature = "postgres")]
mod moves;
mod orders;
mod relay;
mod secrets;
mod signing;
mod tap;
