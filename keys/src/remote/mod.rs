//! The settings and errors of key services. Their clients are in `consigner-key-services`.

mod arn;
mod failure;
mod settings;

pub use arn::KeyArn;
pub use failure::{CallError, Failure};
pub use settings::{
    AwsConfig, AwsKmsConfig, AzureAuthMode, AzureVault, ClientSecret, GcpProject, SecretText,
    VaultAuth, VaultConfig, VaultTransitConfig,
};
