//! The AWS SDK: how it is set up here, and what its errors mean. Credentials come from the standard chain only.

mod arn;
mod connection;
mod errors;

pub(crate) use arn::KeyArn;
pub(crate) use connection::Connection;
pub(crate) use errors::{by_code, code, failed, failed_with};

/// How AWS is reached.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct AwsConfig {
    /// If not the chain's (`AWS_REGION`, profile, instance).
    pub region: Option<String>,
    /// Another endpoint than the region's.
    pub endpoint: Option<String>,
    /// Profile of the shared configuration files, if not `AWS_PROFILE` or `default`.
    pub profile: Option<String>,
}
