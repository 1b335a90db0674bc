//! Reads every configured key source, for a node and for `consigner keys import`. A source that
//! fails does not stop the others.

use crate::config::SourceConfig;
use consigner_keys::source::{
    Candidate, KeyConfigSource, Leftover, LeftoverSearch, LoosePermissions, Material, SourceError,
};
use std::collections::HashSet;

/// The result of reading all sources.
#[derive(Default)]
pub struct Gathered {
    /// Keys, readable or not.
    pub candidates: Vec<Candidate>,
    /// Every source that was opened, in the order of reading.
    pub reads: Vec<SourceRead>,
    /// Files in the sources' directories that look like keys or histories, but were not read.
    pub leftovers: Vec<Leftover>,
}

/// A source that was opened.
#[derive(Debug)]
pub struct SourceRead {
    /// Its directory or address, for messages.
    pub source: String,
    /// The id of the matching Web3Signer health check, if Web3Signer bulk-loads this kind of
    /// source.
    pub check_id: Option<&'static str>,
    /// The number of keys found in the source, readable or not.
    pub offered: usize,
    /// Describes the keys that were refused because other users can read their files.
    pub loose: Vec<String>,
    /// Why it could not be read as a whole.
    pub error: Option<SourceError>,
}

/// Reads all sources; `loose` decides about files that other users can read.
pub async fn gather(config: &SourceConfig, loose: LoosePermissions) -> Gathered {
    gather_except(config, loose, &HashSet::new()).await
}

/// As [`gather`], but without the files and secrets whose origins are in `skip`.
pub(crate) async fn gather_except(
    config: &SourceConfig,
    loose: LoosePermissions,
    skip: &HashSet<String>,
) -> Gathered {
    let mut gathered = Gathered::default();

    if let Some(directory) = config.key_config.clone() {
        let source = directory.display().to_string();
        let read =
            read_on_blocking_thread(move || KeyConfigSource { directory }.read_with(loose)).await;
        gathered.add_source(source, None, read);
    }

    if let Some(directory) = config.keystores.clone() {
        let source = directory.keystores.display().to_string();
        let read = read_on_blocking_thread(move || directory.read_with(loose)).await;
        gathered.add_source(source, Some("keystores-bulk-loading"), read);
    }

    let search = LeftoverSearch::new(&gathered.candidates);
    let keystores = config
        .keystores
        .as_ref()
        .map(|source| source.keystores.clone());
    let key_config = config.key_config.clone();
    gathered.leftovers = tokio::task::spawn_blocking(move || search.run(keystores, key_config))
        .await
        .unwrap_or_default();

    // Boxed: the futures of the AWS SDK nest so deeply that every caller would reach the compiler's
    // recursion limit.
    Box::pin(gather_remote(config, skip, &mut gathered)).await;

    gathered
        .candidates
        .retain(|candidate| !skip.contains(&candidate.origin));
    gathered
}

#[cfg_attr(
    not(any(feature = "aws", feature = "azure", feature = "gcp", feature = "vault")),
    expect(unused_variables, reason = "no remote source")
)]
async fn gather_remote(config: &SourceConfig, skip: &HashSet<String>, gathered: &mut Gathered) {
    #[cfg(feature = "aws")]
    if let Some(source) = &config.aws_secrets {
        gathered.add_source(
            "AWS Secrets Manager".to_owned(),
            Some("aws-bulk-loading"),
            source.read(skip).await,
        );
    }
    #[cfg(feature = "azure")]
    if let Some(source) = &config.azure_vault {
        let name = format!("Azure Key Vault {}", source.vault.name);
        gathered.add_source(name, Some("azure-bulk-loading"), source.read(skip).await);
    }
    #[cfg(feature = "gcp")]
    if let Some(source) = &config.gcp_secrets {
        let name = format!("GCP Secret Manager of {}", source.project.id);
        gathered.add_source(name, Some("gcp-bulk-loading"), source.read(skip).await);
    }
    #[cfg(feature = "vault")]
    if let Some(source) = &config.vault_kv {
        let name = format!("{}/{}/{}", source.vault.address, source.mount, source.path);
        gathered.add_source(name, None, source.read(skip).await);
    }
}

/// The sources whose credentials are incomplete in this environment, each with its configuration
/// key. Makes no network call.
#[must_use]
#[cfg_attr(
    not(any(feature = "azure", feature = "gcp")),
    expect(unused_variables, reason = "no such source")
)]
pub fn unusable_logins(config: &SourceConfig) -> Vec<(&'static str, String)> {
    let checks: [(_, Option<consigner_base::error::Result<()>>); _] = [
        #[cfg(feature = "azure")]
        (
            "keys.source.azure-vault.enabled",
            config.azure_vault.as_ref().map(|source| source.check()),
        ),
        #[cfg(feature = "gcp")]
        (
            "keys.source.gcp-secrets.enabled",
            config.gcp_secrets.as_ref().map(|source| source.check()),
        ),
    ];

    checks
        .into_iter()
        .filter_map(|(key, check)| {
            let error = check?.err()?;
            Some((key, format!("{error}; no key of this source is imported")))
        })
        .collect()
}

impl Gathered {
    /// The sources that could not be read at all, each with the reason.
    pub fn failures(&self) -> impl Iterator<Item = (&str, &SourceError)> {
        self.reads
            .iter()
            .filter_map(|read| Some((read.source.as_str(), read.error.as_ref()?)))
    }

    fn add_source(
        &mut self,
        source: String,
        check_id: Option<&'static str>,
        read: Result<Vec<Candidate>, SourceError>,
    ) {
        let (candidates, error) = match read {
            Ok(candidates) => (candidates, None),
            Err(error) => (Vec::new(), Some(error)),
        };

        let loose = candidates.iter().filter_map(refused_as_loose).collect();
        self.reads.push(SourceRead {
            source,
            check_id,
            offered: candidates.len(),
            loose,
            error,
        });
        self.candidates.extend(candidates);
    }
}

fn refused_as_loose(candidate: &Candidate) -> Option<String> {
    match &candidate.material {
        Material::Failed(error @ SourceError::OpenToOthers(..)) => Some(error.to_string()),
        Material::Failed(_)
        | Material::Keystore { .. }
        | Material::Wallet { .. }
        | Material::Raw(_)
        | Material::Remote(_) => None,
    }
}

async fn read_on_blocking_thread(
    read: impl FnOnce() -> Result<Vec<Candidate>, SourceError> + Send + 'static,
) -> Result<Vec<Candidate>, SourceError> {
    let read = tokio::task::spawn_blocking(read).await;
    read.unwrap_or_else(|error| {
        Err(SourceError::Invalid(format!(
            "reading was interrupted: {error}"
        )))
    })
}
