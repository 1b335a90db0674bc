//! The requests that the AWS KMS sealer sends. If a request carries an enclave's attestation
//! document, KMS returns the data key in an envelope that only that enclave can decrypt.

use super::secret::{Secret, copy_secret};
use crate::remote::aws::{self, Connection, relay};
use crate::remote::guard::Call;
use aws_sdk_kms::config::http::HttpResponse;
use aws_sdk_kms::error::SdkError;
use aws_sdk_kms::operation::decrypt::builders::DecryptFluentBuilder;
use aws_sdk_kms::operation::decrypt::{DecryptError, DecryptOutput};
use aws_sdk_kms::operation::generate_data_key::GenerateDataKeyOutput;
use aws_sdk_kms::primitives::Blob;
use aws_sdk_kms::types::{DataKeySpec, KeyEncryptionMechanism, RecipientInfo};
use aws_sdk_kms::{Client, Config};
use consigner_keys::keyholder::kms::{KmsFault, encryption_context};
use consigner_keys::keyholder::{
    Answer, DataKeySecret, Keyholder, KeyholderError, Refusal, Request,
};
use consigner_keys::remote::{CallError, Failure, KeyArn};
use consigner_rules::Root;
use consigner_rules::primitives::ClusterId;
use std::sync::Arc;
use zeroize::Zeroizing;

pub(super) const GENERATE: &str = "kms:GenerateDataKey";
const DECRYPT: &str = "kms:Decrypt";

/// The outcome of `Decrypt`; `None` if the ciphertext does not belong to this key and context.
pub(super) type Decrypted<T> = Result<Option<T>, CallError>;

/// A keyholder in an enclave, with a fresh attestation document. KMS accepts a document for only
/// five minutes.
pub(super) struct Enclave<'a> {
    keyholder: &'a Keyholder,
    recipient: RecipientInfo,
}

impl<'a> Enclave<'a> {
    /// `None` if the keyholder is not in an enclave.
    pub(super) async fn attest_if_enclave(
        keyholder: &'a Keyholder,
    ) -> Result<Option<Self>, KeyholderError> {
        if !keyholder.is_enclave()? {
            return Ok(None);
        }

        // KMS ignores the nonce.
        let document = keyholder
            .attest(Root([0; 32]))
            .await?
            .document
            .ok_or(Refusal::NoAttestation)?;
        let recipient = RecipientInfo::builder()
            .key_encryption_algorithm(KeyEncryptionMechanism::RsaesOaepSha256)
            .attestation_document(Blob::new(document.into_vec()));

        Ok(Some(Self {
            keyholder,
            recipient: recipient.build(),
        }))
    }
}

/// The result of `GenerateDataKey`: the new data key, its wrapped form, and the ARN of the KMS key
/// that wrapped it.
pub(super) struct Generated<T> {
    pub(super) secret: T,
    pub(super) ciphertext: Vec<u8>,
    pub(super) arn: String,
}

/// Makes the KMS calls for the data key `id` under the KMS key `key`.
pub(super) struct DataKeyCalls {
    pub(super) kms: Arc<Connection<Client>>,
    pub(super) key: String,
    pub(super) cluster_id: ClusterId,
    pub(super) id: [u8; 16],
}

impl DataKeyCalls {
    pub(super) async fn generate(&self) -> Result<Generated<Secret>, CallError> {
        self.generate_data_key(None, |plaintext, _| {
            self.check_plaintext(GENERATE, plaintext)
        })
        .await
    }

    /// Generates a data key for an enclave and returns only its wrapped form. The envelope is
    /// checked and then discarded, because an enclave seals only under data keys that it fetched
    /// from KMS itself.
    pub(super) async fn generate_for(
        &self,
        enclave: &Enclave<'_>,
    ) -> Result<Generated<()>, CallError> {
        let check =
            |plaintext, envelope| self.check_envelope(GENERATE, plaintext, envelope).map(drop);
        self.generate_data_key(Some(&enclave.recipient), check)
            .await
            .map_err(with_policy_hint)
    }

    async fn generate_data_key<T>(
        &self,
        recipient: Option<&RecipientInfo>,
        extract_secret: impl Fn(Option<Blob>, Option<Blob>) -> Result<T, CallError>,
    ) -> Result<Generated<T>, CallError> {
        let request = |client: Client| {
            let request = client
                .generate_data_key()
                .key_id(&self.key)
                .key_spec(DataKeySpec::Aes256);
            let context = encryption_context(&self.cluster_id, &self.id);
            request
                .set_encryption_context(Some(context))
                .set_recipient(recipient.cloned())
                .send()
        };

        let parse_output = |output: GenerateDataKeyOutput| {
            let secret = extract_secret(output.plaintext, output.ciphertext_for_recipient)?;
            let (Some(blob), Some(arn)) = (output.ciphertext_blob, output.key_id) else {
                return Err(self
                    .malformed_error(GENERATE, "the response lacks the ciphertext or the key id"));
            };
            Ok(Generated {
                secret,
                ciphertext: blob.into_inner(),
                arn,
            })
        };

        self.kms
            .call_checked(self.call_info(GENERATE), request, parse_output)
            .await
    }

    pub(super) async fn decrypt(self, ciphertext: &[u8]) -> Decrypted<Secret> {
        let request = |client| send_decrypt(self.decrypt_request(&client, ciphertext));

        let check = |output: Option<DecryptOutput>| {
            output
                .map(|response| self.check_plaintext(DECRYPT, response.plaintext))
                .transpose()
        };

        self.kms
            .call_checked(self.call_info(DECRYPT), request, check)
            .await
    }

    /// Decrypts the data key inside the enclave. The inner error comes from the keyholder and does
    /// not mean that KMS failed.
    pub(super) async fn decrypt_in_enclave(
        self,
        enclave: &Enclave<'_>,
        ciphertext: &[u8],
    ) -> Decrypted<Result<(), KeyholderError>> {
        let image_names_key = match enclave
            .keyholder
            .ask(Request::NamesKmsKey(self.key.clone()))
            .await
        {
            Ok(answer) => answer == Answer::Whether(true),
            Err(error) => return Ok(Some(Err(error))),
        };

        // The enclave can call KMS itself only for a KMS key that is named in its image.
        let decrypted = match KeyArn::parse(&self.key).and_then(|arn| arn.server_name()) {
            Some(server_name) if image_names_key => {
                self.decrypt_via_relay(enclave, ciphertext, &server_name)
                    .await
            }
            Some(_) | None => self.decrypt_via_node(enclave, ciphertext).await,
        };
        decrypted.map_err(with_policy_hint)
    }

    /// The node calls KMS and forwards the envelope to the enclave. The enclave cannot verify where
    /// the envelope came from, so it will not seal new keys under this data key.
    async fn decrypt_via_node(
        &self,
        enclave: &Enclave<'_>,
        ciphertext: &[u8],
    ) -> Decrypted<Result<(), KeyholderError>> {
        let request = |client| {
            let request = self.decrypt_request(&client, ciphertext);
            send_decrypt(request.recipient(enclave.recipient.clone()))
        };

        let check = |output: Option<DecryptOutput>| {
            output
                .map(|response| {
                    self.check_envelope(
                        DECRYPT,
                        response.plaintext,
                        response.ciphertext_for_recipient,
                    )
                })
                .transpose()
        };

        let Some(envelope) = self
            .kms
            .call_checked(self.call_info(DECRYPT), request, check)
            .await?
        else {
            return Ok(None);
        };

        let secret = DataKeySecret::Envelope(envelope.into());
        Ok(Some(
            enclave
                .keyholder
                .open_data_key(self.cluster_id, self.id, secret)
                .await,
        ))
    }

    /// The enclave calls KMS, and the node relays the TLS bytes.
    async fn decrypt_via_relay(
        &self,
        enclave: &Enclave<'_>,
        ciphertext: &[u8],
        server_name: &str,
    ) -> Decrypted<Result<(), KeyholderError>> {
        let attempt = |client| {
            let request = self
                .decrypt_request(&client, ciphertext)
                .recipient(enclave.recipient.clone());

            // The keyholder always sends this `Host` header, whichever endpoint is configured, so
            // the request signature must be computed over the same value.
            let host = server_name.to_owned();
            let request = request.customize().mutate_request(move |http| {
                http.headers_mut().insert("host", host.clone());
            });
            let send_with_client = |client| {
                request
                    .config_override(Config::builder().http_client(client))
                    .send()
            };

            async {
                match relay::call_via_keyholder(
                    enclave.keyholder,
                    self.cluster_id,
                    self.id,
                    send_with_client,
                )
                .await
                {
                    Ok(Err(error)) if is_wrong_key_or_context(&error) => Ok(None),
                    Ok(result) => result.map(|_| Some(Ok(()))),
                    Err(error) => Ok(Some(Err(error))),
                }
            }
        };

        let check = |outcome| match outcome {
            Some(Err(KeyholderError::Refused(Refusal::Kms(fault)))) => {
                Err(self.fault_error(DECRYPT, fault))
            }
            outcome => Ok(outcome),
        };

        self.kms
            .call_checked(self.call_info(DECRYPT), attempt, check)
            .await
    }

    fn decrypt_request(&self, client: &Client, ciphertext: &[u8]) -> DecryptFluentBuilder {
        let request = client
            .decrypt()
            .key_id(&self.key)
            .ciphertext_blob(Blob::new(ciphertext));
        request.set_encryption_context(Some(encryption_context(&self.cluster_id, &self.id)))
    }

    /// Returns the plaintext if it has the length of a data key. The SDK's buffer is zeroized
    /// either way.
    fn check_plaintext(
        &self,
        action: &'static str,
        plaintext: Option<Blob>,
    ) -> Result<Secret, CallError> {
        copy_secret(&into_zeroizing(plaintext))
            .ok_or_else(|| self.malformed_error(action, "the plaintext is not 32 bytes"))
    }

    // Returns the envelope for the enclave. A response that contains a plaintext is rejected,
    // because it means that KMS ignored the attestation document.
    fn check_envelope(
        &self,
        action: &'static str,
        plaintext: Option<Blob>,
        envelope: Option<Blob>,
    ) -> Result<Vec<u8>, CallError> {
        let has_plaintext = !into_zeroizing(plaintext).is_empty();
        let envelope = envelope.filter(|_| !has_plaintext).map(Blob::into_inner);
        envelope.ok_or_else(|| self.fault_error(action, KmsFault::NoEnvelope))
    }

    fn fault_error(&self, action: &'static str, fault: KmsFault) -> CallError {
        let failure = match fault {
            KmsFault::Dropped | KmsFault::Untrusted | KmsFault::Tls => Failure::Unreachable,
            KmsFault::BadRequest => Failure::Refused,
            KmsFault::OtherKey
            | KmsFault::BadResponse
            | KmsFault::NoEnvelope
            | KmsFault::BadEnvelope => Failure::Malformed,
        };

        self.call_info(action)
            .failed(failure, self.kms.endpoint(), Some(fault.to_string()))
    }

    pub(super) fn malformed_error(&self, action: &'static str, problem: &str) -> CallError {
        self.call_info(action).failed(
            Failure::Malformed,
            self.kms.endpoint(),
            Some(problem.to_owned()),
        )
    }

    fn call_info(&self, name: &'static str) -> Call<'_> {
        Call {
            name,
            key: &self.key,
        }
    }
}

fn into_zeroizing(plaintext: Option<Blob>) -> Zeroizing<Vec<u8>> {
    Zeroizing::new(plaintext.map(Blob::into_inner).unwrap_or_default())
}

/// Sends a `Decrypt`; `None` if the ciphertext does not belong to this key and context.
#[expect(clippy::result_large_err, reason = "the error is the SDK's")]
async fn send_decrypt(
    request: DecryptFluentBuilder,
) -> Result<Option<DecryptOutput>, SdkError<DecryptError, HttpResponse>> {
    match request.send().await {
        Err(error) if is_wrong_key_or_context(&error) => Ok(None),
        result => result.map(Some),
    }
}

fn is_wrong_key_or_context(error: &SdkError<DecryptError, HttpResponse>) -> bool {
    matches!(
        aws::error_code(error),
        Some("InvalidCiphertextException" | "IncorrectKeyException")
    )
}

// For an enclave, the key policy can also deny access because of the enclave's measurements, so add
// those to the hint.
fn with_policy_hint(mut error: CallError) -> CallError {
    if error.failure == Failure::Denied {
        error
            .hint
            .push_str(", and allow this enclave's PCR0, PCR3 and PCR8 in the key policy");
    }
    error
}
