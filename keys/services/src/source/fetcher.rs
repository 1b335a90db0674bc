//! Fetches the secrets that key configurations refer to, with one client and login per server and
//! credentials.

use consigner_keys::source::{Candidate, Fetch, RemoteSecret, SourceError};
use std::sync::Arc;
#[cfg(feature = "services")]
use {consigner_base::error::Error, std::collections::HashMap, std::hash::Hash};

/// Returns a fetch function, whose clients are dropped with its last clone. It must be called on a
/// runtime.
#[must_use]
pub fn fetcher() -> Fetch {
    let clients = Arc::new(Clients::default());
    Arc::new(move |secret| {
        let clients = Arc::clone(&clients);
        Box::pin(async move {
            clients
                .fetch(&secret)
                .await
                .unwrap_or_else(|error| vec![Candidate::failed(secret.name(), None, error)])
        })
    })
}

#[derive(Default)]
struct Clients {
    #[cfg(feature = "aws")]
    aws: Cache<consigner_keys::source::AwsSecretSpec, super::aws::Manager>,
    #[cfg(feature = "azure")]
    azure: Cache<consigner_keys::remote::AzureVault, super::azure::Client>,
    #[cfg(feature = "gcp")]
    gcp: Cache<consigner_keys::remote::GcpProject, super::gcp::Client>,
    #[cfg(feature = "vault")]
    vault: Cache<consigner_keys::source::VaultSecretSpec, Arc<crate::remote::vault::Session>>,
}

impl Clients {
    async fn fetch(&self, secret: &RemoteSecret) -> Result<Vec<Candidate>, SourceError> {
        match secret {
            #[cfg(feature = "aws")]
            RemoteSecret::Aws(spec) => {
                let account = consigner_keys::source::AwsSecretSpec {
                    secret_name: String::new(),
                    ..*spec.clone()
                };
                let manager = get_or_connect(
                    &self.aws,
                    &account,
                    super::aws::Manager::for_key_config(spec),
                )
                .await?;
                Ok(manager.fetch(&spec.secret_name).await)
            }
            #[cfg(feature = "azure")]
            RemoteSecret::Azure(vault, name) => {
                let client = get_or_connect(&self.azure, vault, async {
                    super::azure::Client::for_key_config(vault)
                })
                .await?;
                Ok(super::cloud::fetch(&*client, name).await)
            }
            #[cfg(feature = "gcp")]
            RemoteSecret::Gcp(project, name) => {
                let client = get_or_connect(&self.gcp, project, async {
                    super::gcp::Client::for_key_config(project)
                })
                .await?;
                Ok(super::cloud::fetch(&*client, name).await)
            }
            #[cfg(feature = "vault")]
            RemoteSecret::Vault(spec) => {
                let server = consigner_keys::source::VaultSecretSpec {
                    key_path: String::new(),
                    key_name: String::new(),
                    ..*spec.clone()
                };
                let session = get_or_connect(&self.vault, &server, async {
                    super::vault::open_session(spec)
                })
                .await?;
                Ok(super::vault::fetch(&session, spec).await)
            }
            #[cfg(not(feature = "aws"))]
            RemoteSecret::Aws(_) => Err(not_compiled("aws")),
            #[cfg(not(feature = "azure"))]
            RemoteSecret::Azure(..) => Err(not_compiled("azure")),
            #[cfg(not(feature = "gcp"))]
            RemoteSecret::Gcp(..) => Err(not_compiled("gcp")),
            #[cfg(not(feature = "vault"))]
            RemoteSecret::Vault(_) => Err(not_compiled("vault")),
        }
    }
}

#[cfg(feature = "services")]
type Cache<K, C> = tokio::sync::Mutex<HashMap<K, Arc<C>>>;

/// The client for `key`; `connect` runs only if there is none yet.
#[cfg(feature = "services")]
async fn get_or_connect<K: Clone + Eq + Hash, C>(
    cache: &Cache<K, C>,
    key: &K,
    connect: impl Future<Output = Result<C, Error>>,
) -> Result<Arc<C>, SourceError> {
    let mut clients = cache.lock().await;
    if let Some(client) = clients.get(key) {
        return Ok(Arc::clone(client));
    }

    let client = Arc::new(connect.await.map_err(super::secrets::setup_error)?);
    clients.insert(key.clone(), Arc::clone(&client));
    Ok(client)
}

#[cfg(not(all(feature = "aws", feature = "azure", feature = "gcp", feature = "vault")))]
fn not_compiled(feature: &str) -> SourceError {
    SourceError::Invalid(format!(
        "this program was built without `{feature}`; build it with --features {feature}"
    ))
}
