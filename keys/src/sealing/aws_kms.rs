//! The sealer of AWS KMS: data keys come from `GenerateDataKey` and are opened by `Decrypt`.
//!
//! In: the id of a symmetric KMS key. Out: wrapped data keys for the replicated state, and opened ones. KMS binds each
//! to the encryption context {`consigner:cluster-id`, `consigner:data-key-id`}, so a record that was moved to another
//! cluster or another data key does not open, and a key policy can name the cluster. One data key seals the keys of
//! many validators, so the public key is not part of that context: it is bound by the associated data of each sealed
//! key. Deliberately absent: the rotation of key material inside KMS, which needs nothing from us.
//!
//! KMS is regional, so a key is asked for in the region of its ARN. A multi-Region key is one key in all its regions,
//! and is asked for in this node's region first.
//!
//! Wrapped form, version 1: version (1), cluster id (16), length of the KMS key's ARN (2, big endian), the ARN as KMS
//! gave it, ciphertext blob. ARN and cluster id stand in clear: the first says which key opens the record although the
//! configuration names another by now, the second tells a foreign record from a damaged one.

use super::record::{self, UnwrapError};
use super::sealer::{Sealer, SealerError};
use super::{PlainDataKey, cipher};
use crate::remote::aws::{self, AwsConfig, Connection, KeyArn};
use crate::remote::guard::{Call, Workload};
use crate::remote::{CallError, ConfigError, Failure};
use aws_sdk_kms::Client;
use aws_sdk_kms::primitives::Blob;
use aws_sdk_kms::types::DataKeySpec;
use consigner_rules::command::DataKey;
use consigner_rules::primitives::ClusterId;
use futures::future::BoxFuture;
use std::collections::HashMap;
use std::fmt;
use std::sync::{Arc, Mutex, PoisonError};
use zeroize::Zeroizing;

/// Name of this sealer in [`DataKey::sealer`].
pub const AWS_KMS_SEALER: &str = "aws-kms";

const WRAPPED_VERSION: u8 = 1;
const GENERATE: &str = "kms:GenerateDataKey";
const DECRYPT: &str = "kms:Decrypt";

/// Which KMS key, and how KMS is reached.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AwsKmsConfig {
    /// Id, ARN, alias name or alias ARN of a symmetric key.
    pub key_id: String,
    /// Region, endpoint, profile.
    pub aws: AwsConfig,
}

/// Wraps and opens data keys under a KMS key.
pub struct AwsKmsSealer {
    aws: AwsConfig,
    key_id: String,
    /// KMS in the region of `key_id`.
    home: Arc<Connection<Client>>,
    /// KMS in the other regions that data keys name.
    abroad: Mutex<HashMap<String, Arc<Connection<Client>>>>,
    /// The ARN behind `key_id`, as far as KMS told: an alias can be moved at any time.
    current: Mutex<Option<String>>,
}

impl AwsKmsSealer {
    /// Sets up the client; makes no call to KMS, so a node starts while KMS is away.
    ///
    /// # Errors
    /// [`SealerError::Config`] without a region.
    pub async fn connect(config: AwsKmsConfig) -> Result<Self, SealerError> {
        if config.key_id.trim().is_empty() {
            let problem = "empty; give the id, ARN or alias of a symmetric key".to_owned();
            return Err(ConfigError::Value { what: "KMS key id", problem }.into());
        }
        let AwsKmsConfig { mut key_id, mut aws } = config;
        let region = match KeyArn::parse(&key_id) {
            Some(arn) if arn.is_multi_region() => {
                let region = aws.region.clone().unwrap_or_else(|| arn.region.to_owned());
                key_id = arn.in_region(&region);
                region
            }
            Some(arn) => arn.region.to_owned(),
            None => aws.find_region().await?,
        };
        aws.region.get_or_insert_with(|| region.clone());
        // An alias has an ARN too, which is not that of its key.
        let current = Mutex::new((key_id.starts_with("arn:") && key_id.contains(":key/")).then(|| key_id.clone()));
        Ok(Self { home: connection(&aws, &region), abroad: Mutex::default(), aws, key_id, current })
    }

    fn kms_of(&self, region: &str) -> Arc<Connection<Client>> {
        if region == self.home.region() {
            return Arc::clone(&self.home);
        }
        let mut abroad = self.abroad.lock().unwrap_or_else(PoisonError::into_inner);
        Arc::clone(abroad.entry(region.to_owned()).or_insert_with(|| connection(&self.aws, region)))
    }

    async fn new_data_key(&self, cluster_id: &ClusterId) -> Result<(DataKey, PlainDataKey), SealerError> {
        let id: [u8; 16] = cipher::random().map_err(SealerError::NewDataKey)?;
        let fresh = self.generate_under(&self.key_id, cluster_id, &id).await?;
        let arn_length = u16::try_from(fresh.arn.len()).map_err(|_| self.malformed(GENERATE, "a key id too long"))?;
        let header = [&[WRAPPED_VERSION], cluster_id.as_bytes().as_slice(), &arn_length.to_be_bytes()].concat();
        let wrapped = [header.as_slice(), fresh.arn.as_bytes(), &fresh.blob].concat();
        *self.current.lock().unwrap_or_else(PoisonError::into_inner) = Some(fresh.arn);
        let data_key = DataKey { id, sealer: AWS_KMS_SEALER.to_owned(), wrapped };
        Ok((data_key, PlainDataKey::new(id, *cluster_id, &fresh.secret)))
    }

    async fn generate_under(&self, key_id: &str, cluster: &ClusterId, id: &[u8; 16]) -> Result<Fresh, CallError> {
        let call = Call { name: GENERATE, key: key_id };
        let request = |client: Client| async move {
            let request = client.generate_data_key().key_id(key_id).key_spec(DataKeySpec::Aes256);
            let answer = request.set_encryption_context(Some(context(cluster, id))).send().await;
            let answer = answer.map_err(|error| aws::failed(call, self.home.endpoint(), &error))?;
            let secret = answer.plaintext.and_then(secret_of);
            let (blob, arn) = (answer.ciphertext_blob.map(Blob::into_inner), answer.key_id);
            match (secret, blob, arn) {
                (Some(secret), Some(blob), Some(arn)) => Ok(Fresh { secret, blob, arn }),
                _ => Err(self.malformed(GENERATE, "neither 32 bytes, a blob or a key id may be missing")),
            }
        };
        self.home.call(call, request).await
    }

    async fn open(&self, data_key: &DataKey, cluster_id: &ClusterId) -> Result<PlainDataKey, SealerError> {
        let wrapped = Wrapped::parse(data_key)?;
        let id = data_key.id;
        if wrapped.cluster_id != *cluster_id {
            let (wrapped, cluster) = (wrapped.cluster_id, *cluster_id);
            return Err(UnwrapError::OtherCluster { data_key: id, wrapped, cluster }.into());
        }
        let secret = match KeyArn::parse(wrapped.arn) {
            Some(arn) if arn.is_multi_region() && arn.region != self.home.region() => {
                self.decrypt_with_replica(arn, &wrapped, &id).await?
            }
            Some(arn) => self.decrypt(&self.kms_of(arn.region), wrapped.arn, &wrapped, &id).await?,
            None => self.decrypt(&self.home, wrapped.arn, &wrapped, &id).await?,
        };
        let secret = secret.ok_or(UnwrapError::Altered { data_key: id })?;
        Ok(PlainDataKey::new(id, *cluster_id, &secret))
    }

    /// Asks the replica in this node's region, and if that fails the region that made the data key.
    async fn decrypt_with_replica(&self, arn: KeyArn<'_>, wrapped: &Wrapped<'_>, id: &[u8; 16]) -> Decrypted {
        let here = match self.decrypt(&self.home, &arn.in_region(self.home.region()), wrapped, id).await {
            Ok(secret) => return Ok(secret),
            Err(error) => error,
        };
        let there = self.decrypt(&self.kms_of(arn.region), wrapped.arn, wrapped, id).await;
        there.map_err(|there| if here.failure == Failure::NotFound { there } else { here })
    }

    async fn decrypt(&self, kms: &Connection<Client>, arn: &str, wrapped: &Wrapped<'_>, id: &[u8; 16]) -> Decrypted {
        let call = Call { name: DECRYPT, key: arn };
        let request = |client: Client| async move {
            let request = client.decrypt().key_id(arn).ciphertext_blob(Blob::new(wrapped.blob));
            match request.set_encryption_context(Some(context(&wrapped.cluster_id, id))).send().await {
                Ok(answer) => {
                    let secret = answer.plaintext.and_then(secret_of);
                    secret.map(Some).ok_or_else(|| self.malformed(DECRYPT, "the plaintext has not 32 bytes"))
                }
                // KMS answered: this blob is not of this key and this context. Nothing to try again.
                Err(error) if is_foreign(aws::code(&error)) => Ok(None),
                Err(error) => Err(aws::failed(call, kms.endpoint(), &error)),
            }
        };
        kms.call(call, request).await
    }

    /// Asks for a data key that nobody uses: that needs no right beyond those that the sealer needs anyway, unlike
    /// `kms:DescribeKey`.
    async fn ask_for_current(&self, cluster_id: &ClusterId) -> Result<(), SealerError> {
        let fresh = self.generate_under(&self.key_id, cluster_id, &[0; 16]).await?;
        *self.current.lock().unwrap_or_else(PoisonError::into_inner) = Some(fresh.arn);
        Ok(())
    }

    fn malformed(&self, name: &'static str, problem: &str) -> CallError {
        Call { name, key: &self.key_id }.failed(Failure::Malformed, self.home.endpoint(), Some(problem.to_owned()))
    }
}

impl Sealer for AwsKmsSealer {
    fn kind(&self) -> &'static str {
        AWS_KMS_SEALER
    }

    fn master(&self) -> String {
        let current = self.current.lock().unwrap_or_else(PoisonError::into_inner);
        // Nodes that use replicas of one key name it alike.
        let key_id = KeyArn::of_any_region(&self.key_id);
        match current.as_ref() {
            Some(arn) if *arn != self.key_id => format!("{key_id} ({})", KeyArn::of_any_region(arn)),
            Some(_) | None => key_id,
        }
    }

    /// The id alone: the replicas of a multi-Region key share it.
    fn master_id(&self) -> Option<String> {
        let current = self.current.lock().unwrap_or_else(PoisonError::into_inner);
        let name = current.as_ref().unwrap_or(&self.key_id);
        name.rsplit('/').next().filter(|_| !name.contains("alias/")).map(str::to_owned)
    }

    fn is_current(&self, data_key: &DataKey) -> bool {
        let Ok(wrapped) = Wrapped::parse(data_key) else { return false };
        let current = self.current.lock().unwrap_or_else(PoisonError::into_inner);
        match current.as_ref() {
            Some(arn) => KeyArn::of_any_region(arn) == KeyArn::of_any_region(wrapped.arn),
            None if self.key_id.contains("alias/") => true,
            None => wrapped.arn.rsplit('/').next() == Some(self.key_id.as_str()),
        }
    }

    fn refresh<'a>(&'a self, cluster_id: &'a ClusterId) -> BoxFuture<'a, Result<(), SealerError>> {
        Box::pin(self.ask_for_current(cluster_id))
    }

    fn generate<'a>(
        &'a self,
        cluster_id: &'a ClusterId,
    ) -> BoxFuture<'a, Result<(DataKey, PlainDataKey), SealerError>> {
        Box::pin(self.new_data_key(cluster_id))
    }

    fn unwrap<'a>(
        &'a self,
        data_key: &'a DataKey,
        cluster_id: &'a ClusterId,
    ) -> BoxFuture<'a, Result<PlainDataKey, SealerError>> {
        Box::pin(self.open(data_key, cluster_id))
    }
}

impl fmt::Debug for AwsKmsSealer {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "AwsKmsSealer({})", self.key_id)
    }
}

fn connection(aws: &AwsConfig, region: &str) -> Arc<Connection<Client>> {
    Arc::new(Connection::new((AWS_KMS_SEALER, "AWS KMS"), aws, region, Client::new, Workload::Single))
}

/// A data key, or `None` if the blob is not of this key and context.
type Decrypted = Result<Option<Zeroizing<[u8; 32]>>, CallError>;

/// A data key as KMS gave it.
struct Fresh {
    secret: Zeroizing<[u8; 32]>,
    blob: Vec<u8>,
    arn: String,
}

/// The parts of [`DataKey::wrapped`].
struct Wrapped<'a> {
    cluster_id: ClusterId,
    arn: &'a str,
    blob: &'a [u8],
}

impl<'a> Wrapped<'a> {
    fn parse(data_key: &'a DataKey) -> Result<Self, UnwrapError> {
        let body = record::body(data_key, AWS_KMS_SEALER, WRAPPED_VERSION)?;
        Self::split(body).ok_or(UnwrapError::Length { data_key: data_key.id, got: data_key.wrapped.len() })
    }

    fn split(bytes: &'a [u8]) -> Option<Self> {
        let (cluster_id, bytes) = bytes.split_first_chunk()?;
        let (arn_length, bytes) = bytes.split_first_chunk()?;
        let (arn, blob) = bytes.split_at_checked(usize::from(u16::from_be_bytes(*arn_length)))?;
        let arn = std::str::from_utf8(arn).ok().filter(|arn| !arn.is_empty())?;
        (!blob.is_empty()).then_some(Self { cluster_id: ClusterId(*cluster_id), arn, blob })
    }
}

/// The plaintext, if it is a data key; whatever it is, it is erased.
fn secret_of(plaintext: Blob) -> Option<Zeroizing<[u8; 32]>> {
    let bytes = Zeroizing::new(plaintext.into_inner());
    <[u8; 32]>::try_from(bytes.as_slice()).ok().map(Zeroizing::new)
}

fn context(cluster_id: &ClusterId, data_key: &[u8; 16]) -> HashMap<String, String> {
    HashMap::from([
        ("consigner:cluster-id".to_owned(), hex::encode(cluster_id.as_bytes())),
        ("consigner:data-key-id".to_owned(), hex::encode(data_key)),
    ])
}

fn is_foreign(code: Option<&str>) -> bool {
    matches!(code, Some("InvalidCiphertextException" | "IncorrectKeyException"))
}
