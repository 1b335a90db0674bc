//! Resolves candidates: fetches or decrypts each, and checks it against the public key that its
//! source names.

use super::error::SourceError;
use super::files::Warning;
use super::remote::RemoteSecret;
use super::{Candidate, Material, wallet};
use crate::bls::SecretKey;
use crate::keystore::{DecryptPool, Keystore, Password};
use consigner_rules::PublicKey;
use futures::future::BoxFuture;
use std::sync::Arc;

/// Fetches a secret from a key service: raw keys, or failed candidates with the reason.
pub type Fetch = Arc<dyn Fn(RemoteSecret) -> BoxFuture<'static, Vec<Candidate>> + Send + Sync>;

/// The result for one key.
#[derive(Debug)]
pub struct Loaded {
    /// The file, or the name of the secret.
    pub origin: String,
    /// The validator's public key. It is verified only if the outcome is a secret.
    pub public_key: Option<PublicKey>,
    /// Problems that an operator should fix.
    pub warnings: Vec<Warning>,
    /// The secret, or why there is none.
    pub outcome: Outcome,
}

/// The outcome of loading a candidate.
#[derive(Debug)]
pub enum Outcome {
    /// The secret of `Loaded::public_key`.
    Secret(SecretKey),
    /// The cluster has the key already.
    Known,
    /// An earlier candidate of this run had the same key.
    Duplicate {
        /// The origin of the earlier candidate.
        of: String,
    },
    /// No secret.
    Failed(SourceError),
}

pub(super) struct Resolver {
    pub(super) pool: DecryptPool,
    pub(super) fetch: Option<Fetch>,
    /// Whether the cluster has a key already.
    pub(super) is_known: Box<dyn Fn(&PublicKey) -> bool + Send + Sync>,
}

impl Resolver {
    /// Tries the candidates for one public key until one decrypts. The rest are reported as
    /// duplicates without being decrypted.
    pub(super) async fn load_group(&self, group: Vec<Candidate>) -> Vec<Loaded> {
        let has_alternatives = group.len() > 1;
        let mut results = Vec::with_capacity(group.len());
        let mut loaded_origin: Option<String> = None;

        for candidate in group {
            for candidate in self.expand(candidate).await {
                let loaded = self.load(candidate, loaded_origin.as_deref()).await;
                if has_alternatives && matches!(loaded.outcome, Outcome::Secret(_)) {
                    loaded_origin = Some(loaded.origin.clone());
                }
                results.push(loaded);
            }
        }

        results
    }

    /// Replaces a wallet or a remote secret by the keys that it holds.
    async fn expand(&self, candidate: Candidate) -> Vec<Candidate> {
        let keys = match candidate.material {
            Material::Wallet { keystore, password } => {
                self.open_wallet(&candidate.origin, *keystore, password)
                    .await
            }
            Material::Remote(secret) => self.fetch(&candidate.origin, secret).await,
            Material::Keystore { .. } | Material::Raw(_) | Material::Failed(_) => {
                return vec![candidate];
            }
        };

        let mut keys = keys.unwrap_or_else(|error| {
            vec![Candidate::failed(
                candidate.origin,
                candidate.public_key,
                error,
            )]
        });

        if let Some(first) = keys.first_mut() {
            first.warnings.extend(candidate.warnings);
        }
        keys
    }

    async fn open_wallet(
        &self,
        origin: &str,
        keystore: Keystore,
        password: Password,
    ) -> Result<Vec<Candidate>, SourceError> {
        let (payload, variant) = self.pool.decrypt_payload(keystore, password).await?;
        let mut keys = wallet::read(origin, &payload)?;
        if let Some(first) = keys.first_mut() {
            first
                .warnings
                .extend(Warning::for_password_variant(origin, variant));
        }
        Ok(keys)
    }

    async fn fetch(
        &self,
        origin: &str,
        secret: RemoteSecret,
    ) -> Result<Vec<Candidate>, SourceError> {
        let Some(fetch) = &self.fetch else {
            return Err(SourceError::invalid(
                "this key is in a key service, but fetching remote secrets is not enabled",
            ));
        };

        let mut keys = fetch(secret).await;
        if keys.is_empty() {
            return Err(SourceError::invalid("the secret holds no key"));
        }

        for key in &mut keys {
            key.origin = format!("{origin}: {}", key.origin);
        }
        Ok(keys)
    }

    async fn load(&self, candidate: Candidate, loaded_origin: Option<&str>) -> Loaded {
        let Candidate {
            origin,
            mut public_key,
            mut warnings,
            material,
        } = candidate;
        let is_known = public_key.is_some_and(|public_key| (self.is_known)(&public_key));

        let outcome = match (material, loaded_origin) {
            // Not an error: the validator is disabled in the other client because it has moved to
            // this cluster.
            (Material::Failed(SourceError::Disabled(_)), _) if is_known => Outcome::Known,
            (Material::Failed(error), _) => Outcome::Failed(error),
            (Material::Wallet { .. } | Material::Remote(_), _) => {
                Outcome::Failed(SourceError::invalid(
                    "a secret that refers to another wallet or secret is not supported",
                ))
            }
            (_, Some(of)) => Outcome::Duplicate { of: of.to_owned() },
            (_, None) if is_known => Outcome::Known,
            (Material::Raw(secret), None) => self.verify(secret, &mut public_key),
            (Material::Keystore { keystore, password }, None) => {
                match self.pool.decrypt(*keystore, password).await {
                    Ok((secret, variant)) => {
                        warnings.extend(Warning::for_password_variant(&origin, variant));
                        self.verify(secret, &mut public_key)
                    }
                    Err(error) => Outcome::Failed(error.into()),
                }
            }
        };

        Loaded {
            origin,
            public_key,
            warnings,
            outcome,
        }
    }

    /// Checks the public key that the source names, or fills it in.
    fn verify(&self, secret: SecretKey, public_key: &mut Option<PublicKey>) -> Outcome {
        let actual = secret.public_key();
        match *public_key {
            Some(declared) if declared != actual => {
                Outcome::Failed(SourceError::wrong_public_key(declared, actual))
            }
            Some(_) => Outcome::Secret(secret),
            None => {
                *public_key = Some(actual);
                if (self.is_known)(&actual) {
                    Outcome::Known
                } else {
                    Outcome::Secret(secret)
                }
            }
        }
    }
}
