//! The AWS KMS sealer: data keys come from `GenerateDataKey` and are opened by `Decrypt`.
//!
//! The encryption context {`consigner:cluster-id`, `consigner:data-key-id`} keeps a record from opening in another
//! cluster or as another data key, and lets a key policy name the cluster.
//!
//! A key is called in the region of its ARN; a multi-Region key in this node's region first.

use super::PlainDataKey;
use super::record::{self, RemoteRecord, UnwrapError};
use super::sealer::{Sealer, SealerError};
use crate::random::random;
use crate::remote::aws::{self, Connection, KeyArn};
use crate::remote::guard::{Call, Workload};
use crate::remote::{AwsConfig, AwsKmsConfig, CallError, Failure};
use aws_sdk_kms::Client;
use aws_sdk_kms::operation::generate_data_key::GenerateDataKeyOutput;
use aws_sdk_kms::primitives::Blob;
use aws_sdk_kms::types::DataKeySpec;
use consigner_base::error::Error;
use consigner_rules::command::DataKey;
use consigner_rules::primitives::ClusterId;
use futures::future::BoxFuture;
use std::collections::HashMap;
use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use zeroize::Zeroizing;

/// Name of this sealer in [`DataKey::sealer`].
pub const AWS_KMS_SEALER: &str = "aws-kms";

const GENERATE: &str = "kms:GenerateDataKey";
const DECRYPT: &str = "kms:Decrypt";

/// Wraps and opens data keys under a KMS key.
pub struct AwsKmsSealer {
    aws: AwsConfig,
    key_id: String,
    /// KMS in the region of `key_id`.
    home: Arc<Connection<Client>>,
    /// KMS in the other regions that data keys name.
    other_regions: Mutex<HashMap<String, Arc<Connection<Client>>>>,
    /// The ARN that KMS last reported for `key_id`; an alias can be moved at any time.
    current: Mutex<Option<String>>,
}

impl AwsKmsSealer {
    /// Sets up the client without calling KMS, so that a node starts while KMS is down.
    pub async fn connect(config: AwsKmsConfig) -> Result<Self, SealerError> {
        if config.key_id.trim().is_empty() {
            let problem = "KMS key id: empty; give the id, ARN or alias of a symmetric key";
            return Err(SealerError::Config(Error::new(problem)));
        }
        let AwsKmsConfig { mut key_id, mut aws } = config;
        let region = match KeyArn::parse(&key_id) {
            Some(arn) if arn.is_multi_region() => {
                let region = aws.region.clone().unwrap_or_else(|| arn.region.to_owned());
                key_id = arn.in_region(&region);
                region
            }
            Some(arn) => arn.region.to_owned(),
            None => aws.find_region().await.map_err(SealerError::Config)?,
        };
        aws.region.get_or_insert_with(|| region.clone());
        // An alias has an ARN too, which is not that of its key.
        let current = Mutex::new((key_id.starts_with("arn:") && key_id.contains(":key/")).then(|| key_id.clone()));
        Ok(Self { home: connection(&aws, &region), other_regions: Mutex::default(), aws, key_id, current })
    }

    fn kms_of(&self, region: &str) -> Arc<Connection<Client>> {
        if region == self.home.region() {
            return Arc::clone(&self.home);
        }
        let mut other_regions = self.other_regions.lock().unwrap_or_else(PoisonError::into_inner);
        Arc::clone(other_regions.entry(region.to_owned()).or_insert_with(|| connection(&self.aws, region)))
    }

    /// Also learns which key is current.
    async fn new_data_key(&self, cluster: &ClusterId, id: [u8; 16]) -> Result<(DataKey, PlainDataKey), CallError> {
        let request = |client: Client| {
            let request = client.generate_data_key().key_id(&self.key_id).key_spec(DataKeySpec::Aes256);
            request.set_encryption_context(Some(context(cluster, &id))).send()
        };
        let check = |answer: GenerateDataKeyOutput| match (
            answer.plaintext.and_then(secret_of),
            answer.ciphertext_blob,
            answer.key_id,
        ) {
            (Some(secret), Some(blob), Some(arn)) => Ok((secret, blob, arn)),
            _ => Err(self.malformed(GENERATE, "the response lacks the 32-byte key, its ciphertext or the key id")),
        };
        let call = Call { name: GENERATE, key: &self.key_id };
        let (secret, blob, arn) = self.home.call_checked(call, request, check).await?;
        let record = RemoteRecord { cluster_id: *cluster, master_key: &arn, ciphertext: blob.as_ref() };
        let data_key = record.encode(id, AWS_KMS_SEALER);
        let data_key = data_key.ok_or_else(|| self.malformed(GENERATE, "the key id is too long"))?;
        *self.current() = Some(arn);
        Ok((data_key, PlainDataKey::new(id, *cluster, &secret)))
    }

    async fn open(&self, data_key: &DataKey, cluster_id: &ClusterId) -> Result<PlainDataKey, SealerError> {
        let record = RemoteRecord::parse(data_key, AWS_KMS_SEALER)?;
        record::check_cluster(data_key, record.cluster_id, *cluster_id)?;
        let id = data_key.id;
        let secret = match KeyArn::parse(record.master_key) {
            Some(arn) if arn.is_multi_region() && arn.region != self.home.region() => {
                self.decrypt_with_replica(arn, &record, &id).await?
            }
            Some(arn) => self.decrypt(&self.kms_of(arn.region), record.master_key, &record, &id).await?,
            None => self.decrypt(&self.home, record.master_key, &record, &id).await?,
        };
        let secret = secret.ok_or(UnwrapError::Altered { data_key: id })?;
        Ok(PlainDataKey::new(id, *cluster_id, &secret))
    }

    /// Asks the replica in this node's region, and if that fails the region that made the data key.
    async fn decrypt_with_replica(&self, arn: KeyArn<'_>, record: &RemoteRecord<'_>, id: &[u8; 16]) -> Decrypted {
        let here = match self.decrypt(&self.home, &arn.in_region(self.home.region()), record, id).await {
            Ok(secret) => return Ok(secret),
            Err(error) => error,
        };
        let there = self.decrypt(&self.kms_of(arn.region), record.master_key, record, id).await;
        there.map_err(|there| if here.failure == Failure::NotFound { there } else { here })
    }

    async fn decrypt(
        &self,
        kms: &Connection<Client>,
        arn: &str,
        record: &RemoteRecord<'_>,
        id: &[u8; 16],
    ) -> Decrypted {
        let request = |client: Client| async move {
            let request = client.decrypt().key_id(arn).ciphertext_blob(Blob::new(record.ciphertext));
            match request.set_encryption_context(Some(context(&record.cluster_id, id))).send().await {
                Err(error) if is_foreign(aws::code(&error)) => Ok(None),
                result => result.map(|answer| Some(answer.plaintext.and_then(secret_of))),
            }
        };
        let check = |answer: Option<Option<_>>| {
            answer
                .map(|secret| secret.ok_or_else(|| self.malformed(DECRYPT, "the plaintext is not 32 bytes")))
                .transpose()
        };
        kms.call_checked(Call { name: DECRYPT, key: arn }, request, check).await
    }

    fn current(&self) -> MutexGuard<'_, Option<String>> {
        self.current.lock().unwrap_or_else(PoisonError::into_inner)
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
        let current = self.current();
        // Nodes that use replicas of one key report the same name.
        let key_id = KeyArn::of_any_region(&self.key_id);
        match current.as_ref() {
            Some(arn) if *arn != self.key_id => format!("{key_id} ({})", KeyArn::of_any_region(arn)),
            Some(_) | None => key_id,
        }
    }

    /// The id alone: the replicas of a multi-Region key share it.
    fn master_id(&self) -> Option<String> {
        let current = self.current();
        let name = current.as_ref().unwrap_or(&self.key_id);
        name.rsplit('/').next().filter(|_| !name.contains("alias/")).map(str::to_owned)
    }

    fn is_current(&self, data_key: &DataKey) -> bool {
        let Ok(record) = RemoteRecord::parse(data_key, AWS_KMS_SEALER) else { return false };
        let current = self.current();
        match current.as_ref() {
            Some(arn) => KeyArn::of_any_region(arn) == KeyArn::of_any_region(record.master_key),
            None if self.key_id.contains("alias/") => true,
            None => record.master_key.rsplit('/').next() == Some(self.key_id.as_str()),
        }
    }

    /// Generates a throwaway data key: unlike `kms:DescribeKey`, that needs no further permission.
    fn refresh<'a>(&'a self, cluster_id: &'a ClusterId) -> BoxFuture<'a, Result<(), SealerError>> {
        Box::pin(async move { Ok(self.new_data_key(cluster_id, [0; 16]).await.map(drop)?) })
    }

    fn generate<'a>(
        &'a self,
        cluster_id: &'a ClusterId,
    ) -> BoxFuture<'a, Result<(DataKey, PlainDataKey), SealerError>> {
        Box::pin(async move {
            let id = random().map_err(SealerError::NewDataKey)?;
            Ok(self.new_data_key(cluster_id, id).await?)
        })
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
    Arc::new(Connection::new((AWS_KMS_SEALER, "AWS KMS"), aws, region, Client::new, Workload::Single, None))
}

/// A data key, or `None` if the ciphertext does not belong to this key and context.
type Decrypted = Result<Option<Zeroizing<[u8; 32]>>, CallError>;

/// Returns the plaintext if it has the length of a data key. The original is erased either way.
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
