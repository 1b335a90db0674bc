//! The version of this build.

/// Such as `0.1.0+3fdeff2a`. The commit is left out if the build script could not find one.
pub(crate) const VERSION: &str = env!("CONSIGNER_VERSION");
