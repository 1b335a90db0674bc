//! The version of this build.

/// Such as `0.2.0+1a2b3c4d`. The commit is left out if the build script could not find one.
pub(crate) const VERSION: &str = env!("CONSIGNER_VERSION");
