//! The AWS KMS sealer: data keys come from `GenerateDataKey` and are unwrapped by `Decrypt`.
//!
//! The encryption context {`consigner:cluster-id`, `consigner:data-key-id`} prevents a record from
//! being decrypted in another cluster or as another data key, and lets a key policy name the
//! cluster.
//!
//! Requests go to the region in the key's ARN. For a multi-Region key, this node's region is tried
//! first.

use super::aws_kms_calls::{DataKeyCalls, Decrypted, Enclave, GENERATE, Generated};
use crate::remote::aws::{self, Connection};
use crate::remote::guard::Workload;
use aws_sdk_kms::Client;
use consigner_base::error::Error;
use consigner_keys::keyholder::Keyholder;
use consigner_keys::random::random;
use consigner_keys::remote::{AwsConfig, AwsKmsConfig, CallError, Failure, KeyArn};
use consigner_keys::sealer::{AWS_KMS_SEALER, Sealer, SealerError, forward_to_keyholder};
use consigner_keys::sealing::PlainDataKey;
use consigner_keys::sealing::record::{self, RemoteRecord, UnwrapError};
use consigner_rules::command::DataKey;
use consigner_rules::primitives::ClusterId;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::fmt;
use std::sync::Arc;

/// Generates and unwraps data keys under a KMS key.
pub struct AwsKmsSealer {
    aws: AwsConfig,
    key_id: String,
    /// The connection to KMS in the region of `key_id`.
    home: Arc<Connection<Client>>,
    /// Connections to other regions, for data keys that were wrapped there.
    other_regions: Mutex<HashMap<String, Arc<Connection<Client>>>>,
    /// The key ARN that KMS last reported for `key_id`. It can change, because an alias can be
    /// pointed at another key at any time.
    current_arn: Mutex<Option<String>>,
}

impl AwsKmsSealer {
    /// Sets up the client without calling KMS, so that a node starts while KMS is down.
    pub async fn connect(config: AwsKmsConfig) -> Result<Self, SealerError> {
        if config.key_id.trim().is_empty() {
            let problem = "KMS key id: empty; give the id, ARN or alias of a symmetric key";
            return Err(SealerError::Config(Error::new(problem)));
        }

        let AwsKmsConfig {
            mut key_id,
            mut aws,
        } = config;
        let region = match KeyArn::parse(&key_id) {
            Some(arn) if arn.is_multi_region() => {
                let region = aws.region.clone().unwrap_or_else(|| arn.region.to_owned());
                key_id = arn.in_region(&region);
                region
            }
            Some(arn) => arn.region.to_owned(),
            None => aws::find_region(&aws).await.map_err(SealerError::Config)?,
        };
        aws.region.get_or_insert_with(|| region.clone());

        // Only a key ARN identifies the current key. An alias ARN does not, so the key stays
        // unknown until KMS reports it.
        let is_key_arn = key_id.starts_with("arn:") && key_id.contains(":key/");
        let current_arn = Mutex::new(is_key_arn.then(|| key_id.clone()));
        Ok(Self {
            home: new_connection(&aws, &region),
            other_regions: Mutex::default(),
            aws,
            key_id,
            current_arn,
        })
    }

    fn connection_for(&self, region: &str) -> Arc<Connection<Client>> {
        if region == self.home.region() {
            return Arc::clone(&self.home);
        }

        let mut other_regions = self.other_regions.lock();
        Arc::clone(
            other_regions
                .entry(region.to_owned())
                .or_insert_with(|| new_connection(&self.aws, region)),
        )
    }

    /// Generates a data key and returns both its wrapped record and its plaintext.
    async fn new_data_key(
        &self,
        cluster_id: ClusterId,
        id: [u8; 16],
    ) -> Result<(DataKey, PlainDataKey), CallError> {
        let calls = DataKeyCalls {
            kms: Arc::clone(&self.home),
            key: self.key_id.clone(),
            cluster_id,
            id,
        };

        let generated = calls.generate().await?;
        Ok((
            self.record_generated_key(&calls, &generated)?,
            PlainDataKey::new(id, cluster_id, &generated.secret),
        ))
    }

    /// Generates a data key for a keyholder. If that is an enclave, this process never sees the
    /// plaintext.
    async fn new_data_key_for(
        &self,
        keyholder: &Keyholder,
        cluster_id: ClusterId,
        id: [u8; 16],
    ) -> Result<DataKey, SealerError> {
        let Some(enclave) = Enclave::attest_if_enclave(keyholder).await? else {
            return Ok(self.new_data_key(cluster_id, id).await?.0);
        };

        let calls = DataKeyCalls {
            kms: Arc::clone(&self.home),
            key: self.key_id.clone(),
            cluster_id,
            id,
        };
        let generated = calls.generate_for(&enclave).await?;
        Ok(self.record_generated_key(&calls, &generated)?)
    }

    /// Encodes the record of a generated data key, and remembers its ARN as the current key.
    fn record_generated_key<T>(
        &self,
        calls: &DataKeyCalls,
        Generated {
            ciphertext, arn, ..
        }: &Generated<T>,
    ) -> Result<DataKey, CallError> {
        let record = RemoteRecord {
            cluster_id: calls.cluster_id,
            master_key: arn,
            ciphertext,
        };
        let data_key = record.encode(calls.id, AWS_KMS_SEALER);
        let data_key =
            data_key.ok_or_else(|| calls.malformed_error(GENERATE, "the key id is too long"))?;

        *self.current_arn.lock() = Some(arn.clone());
        Ok(data_key)
    }

    /// Calls `decrypt` in the key's region. For a multi-Region key, the replica in this node's
    /// region is tried first, then the region that generated the data key.
    async fn decrypt_in_key_region<'a, T, F: Future<Output = Decrypted<T>>>(
        &self,
        data_key: &'a DataKey,
        cluster_id: ClusterId,
        decrypt: impl Fn(DataKeyCalls, &'a [u8]) -> F,
    ) -> Result<T, SealerError> {
        let record = RemoteRecord::parse(data_key, AWS_KMS_SEALER)?;
        record::check_cluster(data_key, record.cluster_id, cluster_id)?;

        let id = data_key.id;
        let decrypt_in_region = |region, key| {
            decrypt(
                DataKeyCalls {
                    kms: self.connection_for(region),
                    key,
                    cluster_id,
                    id,
                },
                record.ciphertext,
            )
        };

        let home = self.home.region();
        let key = record.master_key.to_owned();
        let decrypted = match KeyArn::parse(record.master_key) {
            Some(arn) if arn.is_multi_region() && arn.region != home => {
                match decrypt_in_region(home, arn.in_region(home)).await {
                    Ok(decrypted) => decrypted,
                    Err(home_error) => {
                        let fallback = decrypt_in_region(arn.region, key).await;
                        fallback.map_err(|fallback_error| {
                            // If there is no replica in this region, the other region's error is
                            // the relevant one.
                            if home_error.failure == Failure::NotFound {
                                fallback_error
                            } else {
                                home_error
                            }
                        })?
                    }
                }
            }
            Some(arn) => decrypt_in_region(arn.region, key).await?,
            None => decrypt_in_region(home, key).await?,
        };

        Ok(decrypted.ok_or(UnwrapError::Altered { data_key: id })?)
    }
}

impl Sealer for AwsKmsSealer {
    fn kind(&self) -> &'static str {
        AWS_KMS_SEALER
    }

    fn master(&self) -> String {
        let current_arn = self.current_arn.lock();
        // Nodes that use replicas of one key report the same name.
        let key_id = KeyArn::region_independent_name(&self.key_id);
        match current_arn.as_ref() {
            Some(arn) if *arn != self.key_id => {
                format!("{key_id} ({})", KeyArn::region_independent_name(arn))
            }
            Some(_) | None => key_id,
        }
    }

    /// The bare key ID, without region or account, because the replicas of a multi-Region key share
    /// the ID.
    fn master_id(&self) -> Option<String> {
        let current_arn = self.current_arn.lock();
        let name = current_arn.as_ref().unwrap_or(&self.key_id);
        if name.contains("alias/") {
            return None;
        }
        name.rsplit('/').next().map(str::to_owned)
    }

    fn is_current(&self, data_key: &DataKey) -> bool {
        let Ok(record) = RemoteRecord::parse(data_key, AWS_KMS_SEALER) else {
            return false;
        };

        let current_arn = self.current_arn.lock();
        match current_arn.as_ref() {
            Some(arn) => {
                KeyArn::region_independent_name(arn)
                    == KeyArn::region_independent_name(record.master_key)
            }
            None if self.key_id.contains("alias/") => true,
            None => record.master_key.rsplit('/').next() == Some(self.key_id.as_str()),
        }
    }

    /// Finds the current key by generating a throwaway data key. Unlike `kms:DescribeKey`, this
    /// needs no additional IAM permission.
    fn refresh<'a>(&'a self, cluster_id: &'a ClusterId) -> BoxFuture<'a, Result<(), SealerError>> {
        Box::pin(async move { Ok(self.new_data_key(*cluster_id, [0; 16]).await.map(drop)?) })
    }

    fn generate<'a>(
        &'a self,
        cluster_id: &'a ClusterId,
    ) -> BoxFuture<'a, Result<(DataKey, PlainDataKey), SealerError>> {
        Box::pin(async move {
            let id = random().map_err(SealerError::NewDataKey)?;
            Ok(self.new_data_key(*cluster_id, id).await?)
        })
    }

    fn unwrap<'a>(
        &'a self,
        data_key: &'a DataKey,
        cluster_id: &'a ClusterId,
    ) -> BoxFuture<'a, Result<PlainDataKey, SealerError>> {
        Box::pin(async move {
            let secret = self
                .decrypt_in_key_region(data_key, *cluster_id, DataKeyCalls::decrypt)
                .await?;
            Ok(PlainDataKey::new(data_key.id, *cluster_id, &secret))
        })
    }

    fn refresh_for<'a>(
        &'a self,
        keyholder: &'a Keyholder,
        cluster_id: &'a ClusterId,
    ) -> BoxFuture<'a, Result<(), SealerError>> {
        Box::pin(async move {
            self.new_data_key_for(keyholder, *cluster_id, [0; 16])
                .await
                .map(drop)
        })
    }

    fn generate_for<'a>(
        &'a self,
        keyholder: &'a Keyholder,
        cluster_id: &'a ClusterId,
    ) -> BoxFuture<'a, Result<DataKey, SealerError>> {
        Box::pin(async move {
            let id = random().map_err(SealerError::NewDataKey)?;
            self.new_data_key_for(keyholder, *cluster_id, id).await
        })
    }

    fn open_in<'a>(
        &'a self,
        keyholder: &'a Keyholder,
        data_key: &'a DataKey,
        cluster_id: &'a ClusterId,
    ) -> BoxFuture<'a, Result<(), SealerError>> {
        Box::pin(async move {
            let Some(enclave) = Enclave::attest_if_enclave(keyholder).await? else {
                return forward_to_keyholder(self.unwrap(data_key, cluster_id).await?, keyholder)
                    .await;
            };
            Ok(self
                .decrypt_in_key_region(data_key, *cluster_id, |calls, ciphertext| {
                    calls.decrypt_in_enclave(&enclave, ciphertext)
                })
                .await??)
        })
    }
}

impl fmt::Debug for AwsKmsSealer {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "AwsKmsSealer({})", self.key_id)
    }
}

fn new_connection(aws: &AwsConfig, region: &str) -> Arc<Connection<Client>> {
    Arc::new(Connection::new(
        (AWS_KMS_SEALER, "AWS KMS"),
        aws,
        region,
        Client::new,
        Workload::Single,
        None,
    ))
}
