//! The flags that say which enclave an operator trusts with secrets.

use crate::access::AccessArgs;
use crate::exit::CommandResult;
use clap::Args;
use consigner_client::job::usage;
use consigner_keyholder::attestation::Pcr;
use consigner_node::config::keyholder::Measurements;
use consigner_node::config::profile;
use consigner_operator_keys::trust::{Encryption, Trust};
use std::path::PathBuf;

/// Flags of every command that verifies an enclave.
#[derive(Debug, Clone, Args)]
pub struct EnclaveArgs {
    /// Accept only a keyholder in an enclave with this image; may be repeated [env: CONSIGNER_PCR0]
    #[arg(long, value_name = "HEX", value_delimiter = ',', value_parser = Measurements::parse_pcr)]
    pcr0: Vec<Pcr>,
    /// Accept only a keyholder in an enclave whose image has this signer [env: CONSIGNER_PCR8]
    #[arg(long, value_name = "HEX", value_parser = Measurements::parse_pcr)]
    pcr8: Option<Pcr>,
    /// Root CA of the enclave's attestation documents, PEM [env: CONSIGNER_ROOT_CA] [default:
    /// AWS's]
    #[arg(long, value_name = "FILE")]
    root_ca: Option<PathBuf>,
}

impl EnclaveArgs {
    /// The measurements given by flags alone.
    pub fn measurements_from_flags(&self) -> Measurements {
        Measurements {
            pcr0: self.pcr0.clone(),
            pcr8: self.pcr8,
            root_ca: self.root_ca.clone(),
        }
    }

    /// The expected measurements. Flags take precedence over the environment, and the environment
    /// over the profile, unless the profile was named with `--profile`.
    pub fn measurements(&self, access: &AccessArgs) -> CommandResult<Measurements> {
        let environment = profile::enclave_in(&|name| std::env::var(name).ok()).map_err(usage)?;
        let profile = access.enclave_measurements()?;
        let fallback = if access.profile.is_some() {
            profile.or(environment)
        } else {
            environment.or(profile)
        };
        Ok(self.measurements_from_flags().or(fallback))
    }

    /// The trust policy of a command that sends secrets.
    pub fn trust(&self, access: &AccessArgs) -> CommandResult<Trust> {
        let measurements = self.measurements(access)?;
        if measurements.pcr8.is_some() && measurements.pcr0.is_empty() {
            return Err(usage(
                "specify the enclave image with --pcr0 too. PCR8 alone identifies only the \
                 image's signer, so it would also accept that signer's older images, and images \
                 built for other master keys",
            ));
        }

        Trust::new(&measurements)
    }
}

pub(crate) const fn describe_encryption(encryption: Encryption) -> &'static str {
    match encryption {
        Encryption::None => "secrets were sent over TLS to a node without a keyholder",
        Encryption::Unattested => {
            "secrets were encrypted to the node's keyholder, which is not attested"
        }
        Encryption::Attested => "secrets were encrypted to an attested enclave",
    }
}
