//! Azure Key Vault and GCP Secret Manager as sources. The client runs in a child process whose
//! environment points every login at the mock; the parent runs the mock and checks its requests.

mod mock;

use crate::sealers_support::fake::{Fake, Reply, Request};
use consigner_key_services::{AzureVaultSource, GcpSecretsSource, fetcher};
use consigner_keys::DecryptPool;
use consigner_keys::development::interop_secret;
use consigner_keys::remote::{AzureAuthMode, AzureVault, ClientSecret, GcpProject};
use consigner_keys::source::{Candidate, KeyConfigSource, Loading, Outcome, SourceError};
use consigner_testkit::process::in_child;
use mock::{CLIENT_SECRET, TOKEN, is_login, reply};
use serde_json::json;
use std::collections::HashSet;
use std::error::Error as _;
use std::sync::atomic::{AtomicBool, Ordering};

/// In the child, the address of the mock. In the parent `None`, after the child has passed.
fn child(mock: &Fake, variables: &[(&str, &str)]) -> Option<String> {
    let address = mock.address();
    let empty = tempfile::tempdir().unwrap();
    let mut environment = vec![
        ("AZURE_AUTHORITY_HOST", address.as_str()),
        ("AZURE_POD_IDENTITY_AUTHORITY_HOST", &address),
        ("GCE_METADATA_HOST", address.trim_start_matches("http://")),
        ("CLOUDSDK_CONFIG", empty.path().to_str().unwrap()),
        ("AZURE_TENANT_ID", "tenant"),
        ("AZURE_CLIENT_ID", "client"),
        ("AZURE_CLIENT_SECRET", CLIENT_SECRET),
        ("AZURE_FEDERATED_TOKEN_FILE", ""),
        ("IDENTITY_ENDPOINT", ""),
        ("GOOGLE_APPLICATION_CREDENTIALS", ""),
    ];
    environment.extend(variables);
    in_child(&environment).then(|| std::env::var("AZURE_AUTHORITY_HOST").unwrap())
}

fn healthy() -> Fake {
    Fake::start(|_, request| mock::answer(request, &[]))
}

fn logins(mock: &Fake) -> Vec<Request> {
    mock.requests().into_iter().filter(is_login).collect()
}

fn azure(address: &str) -> AzureVaultSource {
    let vault = AzureVault {
        name: "vault".to_owned(),
        authority: None,
        ca: None,
        endpoint: Some(address.to_owned()),
        auth_mode: AzureAuthMode::ClientSecret,
        tenant_id: None,
        client_id: None,
        client_secret: None,
        timeout: AzureVault::TIMEOUT_DEFAULT,
    };
    AzureVaultSource {
        vault,
        tags: vec![
            ("env".to_owned(), "prod".to_owned()),
            ("team".to_owned(), "a".to_owned()),
        ],
    }
}

fn gcp(address: &str) -> GcpSecretsSource {
    let project = GcpProject {
        id: "project".to_owned(),
        endpoint: Some(address.to_owned()),
    };
    GcpSecretsSource {
        project,
        filter: Some("labels.env=prod AND labels.team=a".to_owned()),
    }
}

/// An error with its cause; no secret may be in it.
fn told(error: &SourceError) -> String {
    let text = format!(
        "{error}: {}",
        error.source().map(ToString::to_string).unwrap_or_default()
    );
    for secret in ["s3cret", TOKEN, &mock::key(7)] {
        assert!(!format!("{text} {error:?}").contains(secret), "{text}");
    }
    assert!(!text.contains(char::is_control), "{text}");
    text
}

/// Requires one line for each key or failure, with these words in it.
async fn expect(candidates: Vec<Candidate>, expected: &[(&str, &str)]) {
    let mut loading = Loading::new(candidates, DecryptPool::default(), Some(fetcher()), |_| {
        false
    });
    let mut loaded = Vec::new();
    while let Some(one) = loading.next().await {
        loaded.push(one);
    }

    assert_eq!(
        loaded.len(),
        expected.len(),
        "{:?}",
        loaded.iter().map(|one| &one.origin).collect::<Vec<_>>()
    );
    for (one, (origin, words)) in loaded.iter().zip(expected) {
        let index =
            (0..8).find(|index| one.public_key == Some(interop_secret(*index).public_key()));
        let what = if let Outcome::Failed(error) = &one.outcome {
            told(error)
        } else {
            format!("key {}", index.unwrap())
        };

        let is_read_again = matches!(
            &one.outcome,
            Outcome::Failed(SourceError::Remote {
                is_transient: true,
                ..
            })
        );
        assert!(is_read_again || *origin != "disabled", "{what}");

        let what = one
            .warnings
            .iter()
            .fold(what, |what, warning| format!("{what}; {warning}"));
        assert!(
            one.origin.ends_with(origin) && what.contains(words),
            "{}: {what}",
            one.origin
        );
    }
}

#[tokio::test]
async fn a_vault_is_read_page_by_page_with_one_login() {
    let mock = healthy();
    let Some(address) = child(&mock, &[]) else {
        assert!(
            mock.requests()
                .iter()
                .all(|request| !request.path.contains("untagged"))
        );
        return assert_eq!(logins(&mock).len(), 1);
    };

    let expected = [
        ("one", "key 1"),
        ("several, line 1", "key 2"),
        ("several, line 3", "key 3"),
        ("disabled", "enable its latest version"),
        ("denied", "Key Vault Secrets User"),
        ("junk", "32 bytes of hexadecimal"),
        ("windows", "key 5"),
        ("expired", "key 6; the secret expired has expired"),
        ("damaged", "returned an invalid response"),
    ];
    expect(
        azure(&address).read(&HashSet::new()).await.unwrap(),
        &expected,
    )
    .await;
}

#[tokio::test]
async fn a_project_is_read_page_by_page_with_one_login() {
    let mock = healthy();
    let Some(address) = child(&mock, &[]) else {
        return assert_eq!(logins(&mock).len(), 1);
    };

    let expected = [
        ("one", "key 1"),
        ("several, line 1", "key 2"),
        ("several, line 3", "key 3"),
        ("disabled", "enable its latest version"),
        ("denied", "roles/secretmanager.secretAccessor"),
        ("junk", "32 bytes of hexadecimal"),
        ("windows", "key 5"),
        ("expired", "key 6"),
        ("damaged", "CRC32C"),
    ];
    expect(
        gcp(&address).read(&HashSet::new()).await.unwrap(),
        &expected,
    )
    .await;
}

#[tokio::test]
async fn key_files_share_their_logins_also_a_refused_one() {
    let mock = healthy();
    let Some(address) = child(&mock, &[]) else {
        return assert_eq!(logins(&mock).len(), 3);
    };

    let azure = |secret| {
        format!(
            "azure-secret\nvaultName: v\ntenantId: tenant\nclientId: client\nclientSecret: '{secret}'"
        )
    };
    let [right, wrong, gcp] = [
        azure(CLIENT_SECRET),
        azure("s3cret/wrong"),
        "gcp-secret\nprojectId: project".to_owned(),
    ];
    let documents = [
        (&right, "one", "key 1"),
        (&right, "untagged", "key 4"),
        (&right, "absent", "are the names of vault and secret right"),
        (&right, "../keys", "use only letters"),
        (&wrong, "one", "AADSTS7000215"),
        (&wrong, "untagged", "check tenant id and client id"),
        (&gcp, "windows", "key 5"),
        (&gcp, "absent", "does the secret have a version"),
    ];
    let text = documents.map(|(kind, name, _)| {
        format!("type: {kind}\nsecretName: {name}\nendpointOverride: {address}\n")
    });

    let folder = tempfile::tempdir().unwrap();
    std::fs::write(folder.path().join("keys.yaml"), text.join("---\n")).unwrap();

    let candidates = KeyConfigSource {
        directory: folder.path().to_owned(),
    }
    .read()
    .unwrap();
    expect(candidates, &documents.map(|(_, name, words)| (name, words))).await;
}

#[tokio::test]
async fn a_key_file_takes_only_its_own_credentials_to_an_address_of_its_choice() {
    let mock = healthy();
    let Some(address) = child(&mock, &[]) else {
        let [login] = logins(&mock).try_into().unwrap();
        return assert!(login.path.starts_with("/own/"), "{login:?}");
    };

    let azure = "type: azure-secret\nvaultName: v\nsecretName: one";
    let gcp = "type: gcp-secret\nprojectId: project\nsecretName: one";
    let own_login = format!("endpointOverride: {address}\nauthorityHostOverride: {address}/own");
    // The mock again, by a name that does not count as this machine.
    let foreign = address.replace("http://127.0.0.1", "https://0.0.0.0");
    let documents = [
        (
            format!("{azure}\nendpointOverride: {foreign}"),
            "would get this machine's token",
        ),
        (
            format!("{gcp}\nendpointOverride: {foreign}"),
            "would get this machine's token",
        ),
        (
            format!("{azure}\n{own_login}"),
            "needs clientSecret in the same file",
        ),
        (
            format!("{azure}\n{own_login}\nclientSecret: '{CLIENT_SECRET}'"),
            "key 1",
        ),
    ];

    let folder = tempfile::tempdir().unwrap();
    std::fs::write(
        folder.path().join("keys.yaml"),
        documents.clone().map(|(text, _)| text).join("\n---\n"),
    )
    .unwrap();

    let candidates = KeyConfigSource {
        directory: folder.path().to_owned(),
    }
    .read()
    .unwrap();
    expect(candidates, &documents.map(|(_, words)| ("one", words))).await;
}

#[tokio::test]
async fn every_login_of_azure_is_as_microsoft_describes_it() {
    let mock = healthy();
    let folder = tempfile::tempdir().unwrap();
    let [secret, federated] =
        [("secret", CLIENT_SECRET), ("federated", "federated")].map(|(name, text)| {
            std::fs::write(folder.path().join(name), format!("{text}\r\n")).unwrap();
            folder.path().join(name).display().to_string()
        });
    let app_service = format!("{}/msi/token", mock.address());
    let in_pod = [("AZURE_FEDERATED_TOKEN_FILE", federated.as_str())];

    for (mode, variables, expected) in [
        (
            "CLIENT_SECRET",
            &[("AZURE_CLIENT_SECRET", "other"), ("SECRET_FILE", &secret)][..],
            "client_secret=",
        ),
        ("workload-identity", &in_pod, "client_assertion="),
        (
            "USER_ASSIGNED_MANAGED_IDENTITY",
            &in_pod,
            "client_assertion=",
        ),
        (
            "USER_ASSIGNED_MANAGED_IDENTITY",
            &[],
            "vault.azure.net&client_id=client ",
        ),
        ("SYSTEM_ASSIGNED_MANAGED_IDENTITY", &[], "vault.azure.net "),
        (
            "SYSTEM_ASSIGNED_MANAGED_IDENTITY",
            &[
                ("IDENTITY_ENDPOINT", &app_service),
                ("IDENTITY_HEADER", "header"),
            ],
            "/msi/",
        ),
    ] {
        let variables = [variables, &[("MODE", mode)]].concat();
        if let Some(address) = child(&mock, &variables) {
            let mut source = azure(&address);
            source.vault.auth_mode = AzureAuthMode::named(&std::env::var("MODE").unwrap()).unwrap();
            source.vault.client_secret =
                std::env::var_os("SECRET_FILE").map(|file| ClientSecret::File(file.into()));
            return assert_eq!(source.read(&HashSet::new()).await.unwrap().len(), 9);
        }

        let login = logins(&mock).pop().unwrap();
        assert!(
            format!("{} {}", login.path, login.body).contains(expected),
            "{mode}: {login:?}"
        );
    }
}

#[tokio::test]
async fn both_kinds_of_googles_credential_files_log_in() {
    let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_RSA_SHA256).unwrap();
    let public = key.public_key_raw().to_vec();
    let mock = Fake::start(move |_, request| mock::answer(request, &public));
    let folder = tempfile::tempdir().unwrap();

    let account = json!({
        "type": "service_account", "client_email": "signer@example.com", "private_key_id": "key",
        "private_key": key.serialize_pem(),
    });
    let user = json!({
        "type": "authorized_user", "client_id": "c", "client_secret": "s", "refresh_token": "1//refresh",
        "quota_project_id": "paying",
    });
    let path = folder.path().join("credentials.json");

    for (mut credentials, expected) in [(account, "assertion="), (user, "refresh_token=")] {
        credentials["token_uri"] = json!(format!("{}/token", mock.address()));
        std::fs::write(&path, credentials.to_string()).unwrap();
        if let Some(address) = child(
            &mock,
            &[("GOOGLE_APPLICATION_CREDENTIALS", path.to_str().unwrap())],
        ) {
            return assert_eq!(gcp(&address).read(&HashSet::new()).await.unwrap().len(), 9);
        }

        assert!(logins(&mock).pop().unwrap().body.contains(expected));
    }

    assert!(
        mock.requests()
            .pop()
            .unwrap()
            .headers
            .contains(&"x-goog-user-project: paying".to_owned())
    );
}

#[tokio::test]
async fn throttling_an_outage_and_a_revoked_token_are_outlasted() {
    let is_revoked = AtomicBool::new(false);
    let mock = Fake::start(move |number, request| match number {
        0 => Reply::Text(503, "away".to_owned()),
        2 => Reply::Later(429, json!({"error": {"code": "Throttled"}}).to_string(), 1),
        _ if request.path.contains("/one") && !is_revoked.swap(true, Ordering::SeqCst) => {
            reply(401, &json!({}))
        }
        _ => mock::answer(request, &[]),
    });

    let Some(address) = child(&mock, &[]) else {
        return assert_eq!(logins(&mock).len(), 3);
    };

    let candidates = azure(&address).read(&HashSet::new()).await.unwrap();
    assert_eq!(
        candidates
            .iter()
            .filter(|candidate| candidate.public_key.is_some())
            .count(),
        5
    );
}

#[tokio::test]
async fn a_secret_that_is_slow_to_come_holds_up_no_other() {
    let is_last_read = AtomicBool::new(false);
    let mock = Fake::start(move |_, request| {
        is_last_read.fetch_or(request.path.contains("/damaged"), Ordering::SeqCst);
        let is_held_back = request.path.contains("/one") && !is_last_read.load(Ordering::SeqCst);
        if is_held_back {
            reply(429, &json!({}))
        } else {
            mock::answer(request, &[])
        }
    });

    let Some(address) = child(&mock, &[]) else {
        return assert_eq!(logins(&mock).len(), 1);
    };

    let candidates = GcpSecretsSource {
        filter: None,
        ..gcp(&address)
    }
    .read(&HashSet::new())
    .await
    .unwrap();
    assert_eq!(
        candidates[0].public_key,
        Some(interop_secret(1).public_key())
    );
}

#[tokio::test]
async fn a_skipped_secret_is_not_fetched() {
    let mock = healthy();
    let Some(address) = child(&mock, &[]) else {
        return assert!(
            mock.requests()
                .iter()
                .all(|request| !request.path.contains("/several"))
        );
    };

    assert_eq!(
        gcp(&address)
            .read(&HashSet::from(["several".to_owned()]))
            .await
            .unwrap()
            .len(),
        7
    );
}

#[tokio::test]
async fn a_token_at_its_end_is_not_used_again() {
    let mock = Fake::start(|_, request| match is_login(request) {
        true => reply(200, &json!({"access_token": TOKEN, "expires_in": "0"})),
        false => mock::answer(request, &[]),
    });

    let Some(address) = child(&mock, &[]) else {
        return assert_eq!(logins(&mock).len() * 2, mock.requests().len());
    };

    assert_eq!(gcp(&address).read(&HashSet::new()).await.unwrap().len(), 9);
}

#[tokio::test]
async fn a_list_that_goes_wrong_says_how_and_the_token_goes_nowhere_else() {
    let elsewhere = healthy();
    let link = format!("{}/secrets?api-version=7.4", elsewhere.address());
    let mock = Fake::start(
        move |_, request| match request.path.split('/').nth(1).unwrap() {
            "link" => reply(200, &json!({"value": [], "nextLink": link})),
            // RUSTSEC-2026-0592: finding the origin of this link overflowed the stack.
            "nested" if request.path.contains("page=2") => reply(200, &json!({"value": []})),
            "nested" => {
                let link = format!("{}{link}&page=2", "blob:".repeat(12_000));
                reply(200, &json!({"value": [], "nextLink": link}))
            }
            "redirect" => Reply::Redirect(link.clone()),
            "rejects" => reply(
                401,
                &json!({"error": {"message": format!("{TOKEN} is of another tenant")}}),
            ),
            "endless" => reply(200, &json!({"nextPageToken": "again"})),
            "huge" => Reply::Json(200, " ".repeat(17 << 20)),
            "empty" => reply(200, &json!({})),
            _ => mock::answer(request, &[]),
        },
    );

    let Some(address) = child(&mock, &[]) else {
        assert_eq!(
            mock.requests()
                .iter()
                .filter(|request| request.path.starts_with("/rejects"))
                .count(),
            2
        );
        return assert!(elsewhere.requests().is_empty());
    };

    let nested = azure(&format!("{address}/nested"));
    assert!(nested.read(&HashSet::new()).await.unwrap().is_empty());

    for (fault, words) in [
        ("link", "does not end"),
        ("redirect", "a redirect is not followed"),
        ("rejects", "a new token is refused too"),
        ("huge", "larger than 16 MiB"),
    ] {
        let message = told(
            &azure(&format!("{address}/{fault}"))
                .read(&HashSet::new())
                .await
                .unwrap_err(),
        );
        assert!(message.contains(words), "{message}");
    }

    assert!(
        told(
            &gcp(&format!("{address}/endless"))
                .read(&HashSet::new())
                .await
                .unwrap_err()
        )
        .contains("does not end")
    );

    assert!(
        gcp(&format!("{address}/empty"))
            .read(&HashSet::new())
            .await
            .unwrap()
            .is_empty()
    );
}
