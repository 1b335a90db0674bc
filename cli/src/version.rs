//! The version of this build.

/// Such as `0.2.0+1a2b3c4d`. A development build, or one outside of Git, names no commit.
pub(crate) const VERSION: &str = env!("CONSIGNER_VERSION");
