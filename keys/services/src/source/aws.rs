//! Keys in AWS Secrets Manager: in bulk by name and tags, or one secret by name.
//!
//! It needs the IAM actions `secretsmanager:ListSecrets` and `GetSecretValue`. Without
//! `BatchGetSecretValue`, secrets are fetched one by one.

use super::paging::{self, Page};
use super::{AwsSecretsSource, secrets};
use crate::remote::aws::{self, Connection};
use crate::remote::guard::{Call, Workload};
use aws_sdk_kms::config::Credentials;
use aws_sdk_secretsmanager::Client;
use aws_sdk_secretsmanager::types::{ApiErrorType, Filter, FilterNameStringType, SecretListEntry};
use consigner_base::error::Error;
use consigner_keys::remote::{AwsConfig, CallError, Failure};
use consigner_keys::source::{AwsSecretSpec, Candidate, SourceError};
use futures::stream::{self, StreamExt as _};
use std::collections::{HashMap, HashSet};
use zeroize::Zeroizing;

/// Label of the metrics.
const SERVICE: &str = "aws-secrets";
const LIST: &str = "secretsmanager:ListSecrets";
const BATCH: &str = "secretsmanager:BatchGetSecretValue";
const GET: &str = "secretsmanager:GetSecretValue";

//= AWS Secrets Manager API, BatchGetSecretValue: SecretIdList, maximum number of 20 items.
const BATCH_MAX: usize = 20;
//= AWS Secrets Manager API, Filter: Values, maximum number of 10 items, maximum length of 512.
const FILTER_VALUES_MAX: usize = 10;
const FILTER_VALUE_BYTES_MAX: usize = 512;
/// The largest page of a list.
const PAGE_MAX: i32 = 100;
/// Requests under way at once; 10,000 secrets are 500 requests.
const CONCURRENCY: usize = 4;

impl AwsSecretsSource {
    /// Fetches the listed secrets, except `skip`. The candidates come in the order of the list.
    pub async fn read(&self, skip: &HashSet<String>) -> Result<Vec<Candidate>, SourceError> {
        let credentials = self.access_key.as_ref().map(|(id, secret)| {
            Credentials::new(id.expose(), secret.expose(), None, None, "command line")
        });
        let manager = Manager::connect(&self.aws, credentials)
            .await
            .map_err(secrets::setup_error)?;

        let names = paging::list(skip, |next| manager.list_page(self, next)).await?;
        let batches: Vec<Vec<String>> = names.chunks(BATCH_MAX).map(<[String]>::to_vec).collect();

        let fetched = stream::iter(batches)
            .map(|batch| manager.fetch_all(batch))
            .buffered(CONCURRENCY);
        Ok(fetched
            .collect::<Vec<_>>()
            .await
            .into_iter()
            .flatten()
            .collect())
    }

    /// Applies the exact filter. The server's own filter matches word prefixes and may ignore case.
    fn matches_filter(&self, entry: &SecretListEntry) -> bool {
        let name = entry.name().unwrap_or_default();
        let has_tag = |(key, value): &(String, String)| {
            entry
                .tags()
                .iter()
                .any(|tag| tag.key() == Some(key) && tag.value() == Some(value))
        };
        let has_prefix =
            self.prefixes.is_empty() || self.prefixes.iter().any(|prefix| name.starts_with(prefix));
        has_prefix && self.tags.iter().all(has_tag)
    }

    fn filters(&self) -> Option<Vec<Filter>> {
        // The server matches any one of a filter's values. A wanted secret has all the tags, so
        // filtering by some of them never hides it. It has only one of the prefixes, though, so the
        // prefixes must be sent either all or not at all.
        let (keys, values) = self.tags.iter().cloned().unzip();
        let can_send_prefixes = self.prefixes.len() <= FILTER_VALUES_MAX
            && self
                .prefixes
                .iter()
                .all(|prefix| is_valid_filter_value(prefix));
        let prefixes = if can_send_prefixes {
            self.prefixes.clone()
        } else {
            Vec::new()
        };

        let mut server_filters = Vec::new();
        for (name, values) in [
            (FilterNameStringType::Name, prefixes),
            (FilterNameStringType::TagKey, usable_filter_values(keys)),
            (FilterNameStringType::TagValue, usable_filter_values(values)),
        ] {
            if !values.is_empty() {
                server_filters.push(Filter::builder().key(name).set_values(Some(values)).build());
            }
        }
        (!server_filters.is_empty()).then_some(server_filters)
    }
}

/// The valid values, limited to as many as fit in one filter.
fn usable_filter_values(values: Vec<String>) -> Vec<String> {
    values
        .into_iter()
        .filter(|value| is_valid_filter_value(value))
        .take(FILTER_VALUES_MAX)
        .collect()
}

/// Whether `value` can be sent as a filter value. `!` is excluded, because the server treats it as
/// a negation.
fn is_valid_filter_value(value: &str) -> bool {
    (1..=FILTER_VALUE_BYTES_MAX).contains(&value.len())
        && value
            .bytes()
            .all(|byte| byte.is_ascii_alphanumeric() || b" :_@/+=.-".contains(&byte))
}

/// Secrets Manager in one region.
pub(super) struct Manager {
    connection: Connection<Client>,
}

impl Manager {
    async fn connect(aws: &AwsConfig, credentials: Option<Credentials>) -> Result<Self, Error> {
        let region = aws::find_region(aws).await?;
        let service = (SERVICE, "AWS Secrets Manager");
        Ok(Self {
            connection: Connection::new(
                service,
                aws,
                &region,
                Client::new,
                Workload::Bulk,
                credentials,
            ),
        })
    }

    /// A client for one secret of a key configuration.
    pub(super) async fn for_key_config(spec: &AwsSecretSpec) -> Result<Self, Error> {
        let region = Some(spec.region.clone());
        let aws = AwsConfig {
            region,
            endpoint: spec.endpoint_override.clone(),
            profile: None,
        };

        let credentials = spec.credentials.as_ref().map(|credentials| {
            let secret = credentials.secret_access_key.expose();
            Credentials::new(
                &credentials.access_key_id,
                secret,
                None,
                None,
                "key configuration file",
            )
        });

        Self::connect(&aws, credentials).await
    }

    async fn list_page(
        &self,
        source: &AwsSecretsSource,
        next: Option<String>,
    ) -> Result<Page, CallError> {
        let call = Call {
            name: LIST,
            key: &format!("names {:?} and tags {:?}", source.prefixes, source.tags),
        };
        let request = |client: Client| {
            client
                .list_secrets()
                .max_results(PAGE_MAX)
                .set_filters(source.filters())
                .set_next_token(next.clone())
                .send()
        };

        let page = self.connection.call(call, request).await?;
        let wanted = page
            .secret_list()
            .iter()
            .filter(|entry| source.matches_filter(entry));
        Ok(Page {
            names: wanted.filter_map(|entry| entry.name.clone()).collect(),
            next: page.next_token,
        })
    }

    /// The keys of some secrets, in their order.
    async fn fetch_all(&self, names: Vec<String>) -> Vec<Candidate> {
        let mut fetched = match self.fetch_batch(&names).await {
            Ok(fetched) => fetched,
            // Without permission for batches, fetch one by one.
            Err(error) if error.failure == Failure::Denied && names.len() > 1 => HashMap::new(),
            Err(error) if names.len() > 1 => {
                return names
                    .iter()
                    .map(|name| {
                        failed_candidate(
                            name,
                            CallError {
                                key: name.clone(),
                                ..error.clone()
                            },
                        )
                    })
                    .collect();
            }
            Err(_) => HashMap::new(),
        };

        let mut candidates = Vec::with_capacity(names.len());
        for name in names {
            match fetched.remove(&name) {
                Some(secret_keys) => candidates.extend(secret_keys),
                None => candidates.extend(self.fetch(&name).await),
            }
        }

        candidates
    }

    /// The result for each secret; the service may omit some.
    async fn fetch_batch(
        &self,
        names: &[String],
    ) -> Result<HashMap<String, Vec<Candidate>>, CallError> {
        let key = format!(
            "{} secrets from {}",
            names.len(),
            names.first().map_or("", String::as_str)
        );
        let call = Call {
            name: BATCH,
            key: &key,
        };
        let request = |client: Client| {
            client
                .batch_get_secret_value()
                .set_secret_id_list(Some(names.to_vec()))
                .send()
        };

        let output = self.connection.call(call, request).await?;
        let mut fetched = HashMap::new();
        for value in output.secret_values.unwrap_or_default() {
            if let Some(name) = value.name {
                let text = value.secret_string.map(Zeroizing::new);
                let candidates = candidates_from_secret(&name, text);
                fetched.insert(name, candidates);
            }
        }

        for error in output.errors.unwrap_or_default() {
            if let Some(name) = error.secret_id.clone().filter(|name| names.contains(name)) {
                let error = self.batch_item_error(&name, &error);
                // Omit a secret that failed with a retryable error. The caller then fetches it
                // individually, with retries.
                if !error.failure.is_retryable() {
                    fetched.insert(name.clone(), vec![failed_candidate(&name, error)]);
                }
            }
        }

        Ok(fetched)
    }

    fn batch_item_error(&self, name: &str, error: &ApiErrorType) -> CallError {
        let code = error.error_code().unwrap_or("no code");
        let cause = format!("{code}: {}", error.message().unwrap_or("no message"));
        let call = Call {
            name: GET,
            key: name,
        };

        aws::error_with_hint(
            call,
            self.connection.endpoint(),
            aws::classify_code(code).unwrap_or(Failure::Refused),
            cause,
        )
    }

    /// The keys of one secret.
    pub(super) async fn fetch(&self, name: &str) -> Vec<Candidate> {
        let request = |client: Client| client.get_secret_value().secret_id(name).send();
        match self
            .connection
            .call(
                Call {
                    name: GET,
                    key: name,
                },
                request,
            )
            .await
        {
            Ok(output) => candidates_from_secret(name, output.secret_string.map(Zeroizing::new)),
            Err(error) => vec![failed_candidate(name, error)],
        }
    }
}

fn candidates_from_secret(name: &str, text: Option<Zeroizing<String>>) -> Vec<Candidate> {
    match text {
        Some(text) => secrets::parse_keys(name, &text),
        None => vec![secrets::invalid_candidate(
            name,
            "the secret is binary, not text",
        )],
    }
}

fn failed_candidate(name: &str, error: CallError) -> Candidate {
    Candidate::failed(name, None, error.into())
}
