//! `POST /eth/v1/keystores`: keystores become keys of the cluster, each together with what it signed elsewhere.
//!
//! In: `{"keystores": [".."], "passwords": [".."], "slashing_protection": ".."}`. Out: `imported`, `duplicate` or
//! `error` per keystore, in order, once every member in contact holds the keys. A history that is malformed or for
//! another chain refuses the whole call before anything is imported; a keystore that does not open concerns itself
//! only, and what is known of its key is merged all the same. Repeating a call that broke off is harmless and skips what
//! is held already. Whoever hangs up is served to the end of the chunk that was begun.

use super::import::{Along, Import, Line, acknowledge, conclude, genesis_root, named, nameless};
use super::{KEY_BODY, Manager, SharedState, key_turn};
use crate::app::{App, Shared};
use crate::error::ApiError;
use crate::json::Json;
use crate::key_import::{Deletions, Origin, Wish, held_of};
use crate::offload::{compute, to_its_end};
use crate::secrets::{self, SecretText, understand};
use axum::extract::{Request, State};
use axum::response::{IntoResponse as _, Response};
use consigner_base::error::one_line;
use consigner_keys::SecretKey;
use consigner_keys::keystore::{Keystore, Password};
use consigner_keys::secret_file::Reading;
use consigner_rules::{PublicKey, Root};
use futures::future::join_all;
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use tokio::sync::OwnedSemaphorePermit;

/// Keystores decrypted before their keys are imported: a call that breaks off in the middle has done that much, and its
/// repetition skips them. With scrypt a chunk takes a dozen seconds on one core.
const CHUNK: usize = 16;

/// Bytes of UTF-8 of one password. People have passwords of some dozens; normalising takes eleven times the memory.
const PASSWORD_BYTES_MAX: usize = 4096;

/// What is asked for, as it is said in a refusal.
const SHAPE: &str = "{\"keystores\": [\"..\"], \"passwords\": [\"..\"], \"slashing_protection\": \"..\" or absent}";

#[derive(Deserialize)]
struct Body {
    keystores: Vec<String>,
    passwords: Vec<SecretText>,
    #[serde(default)]
    slashing_protection: Option<String>,
    /// Not in the specification.
    #[serde(default)]
    accept: BTreeSet<PublicKey>,
}

pub(crate) async fn post(State(shared): SharedState, manager: Manager, request: Request) -> Result<Response, ApiError> {
    let turn = key_turn(&shared).await?;
    let body = secrets::read(request, KEY_BODY).await?;
    let root = genesis_root(&shared)?;
    let (wanted, along) = compute(move || understood(&body, &root)).await??;
    manager.still(&shared).await?;
    // Before keystores are decrypted, which may take minutes: a key that is deleted meanwhile stays deleted.
    let wish = Wish::Asked(Deletions::seen(&shared.app.cluster));
    let call = Arc::new(Call { shared: Arc::clone(&shared), wish, along, manager, _turn: turn });
    let mut lines = Vec::with_capacity(wanted.len());
    let mut wanted = wanted.into_iter().peekable();
    while wanted.peek().is_some() {
        let (call, chunk) = (Arc::clone(&call), wanted.by_ref().take(CHUNK).collect());
        lines.extend(to_its_end(async move { call.import(chunk).await }).await?);
    }
    acknowledge(&shared.app, &mut lines).await?;
    // The specification's items have no key.
    lines.iter_mut().for_each(|line| line.pubkey = None);
    Ok(Json(json!({ "data": lines })).into_response())
}

/// What all chunks of a call have in common. The turn is given back when the last of them has ended.
struct Call {
    shared: Arc<Shared>,
    wish: Wish,
    along: Along,
    manager: Manager,
    _turn: OwnedSemaphorePermit,
}

/// A keystore and what should open it.
pub(crate) type Wanted = (String, SecretText);

pub(crate) fn understood(body: &[u8], root: &Root) -> Result<(Vec<Wanted>, Along), ApiError> {
    let Body { keystores, passwords, slashing_protection, accept } = understand(body, SHAPE)?;
    let (texts, words) = (keystores.len(), passwords.len());
    if texts != words {
        return Err(ApiError::BadRequest(format!(
            "keystores and passwords: {texts} and {words} items; passwords[i] must unlock keystores[i]"
        )));
    }
    if slashing_protection.is_none() {
        refuse_misspelt(body)?;
    }
    let along = Along::read(slashing_protection.as_deref(), accept, root)?;
    Ok((keystores.into_iter().zip(passwords).collect(), along))
}

/// Other fields are nobody's business; one that looks like the history must not pass for none.
fn refuse_misspelt(body: &[u8]) -> Result<(), ApiError> {
    let fields: BTreeMap<String, IgnoredAny> = understand(body, SHAPE)?;
    let is_history = |name: &&String| {
        let lower = name.to_lowercase();
        name.as_str() != "slashing_protection"
            && ["slash", "protection", "history", "interchange"].iter().any(|word| lower.contains(word))
    };
    fields.keys().find(is_history).map_or(Ok(()), |name| {
        let name: String = name.chars().take(NAME_SHOWN_MAX).collect();
        Err(ApiError::BadRequest(format!(
            "the field {name:?} is not known: what the keys have signed comes in \"slashing_protection\""
        )))
    })
}

/// Characters of an unknown field that a refusal repeats.
const NAME_SHOWN_MAX: usize = 40;

/// What became of one keystore before its key can be imported.
enum Opened {
    /// Its key is held already: nothing to decrypt.
    Held(PublicKey),
    Secret(SecretKey),
    /// The key that it names, and why it does not open.
    Failed(Option<PublicKey>, String),
}

impl Call {
    /// Imports one chunk; one line per keystore, in order.
    async fn import(&self, chunk: Vec<Wanted>) -> Result<Vec<Line>, ApiError> {
        let Self { shared, wish, along, manager, .. } = self;
        let (app, actor) = (&shared.app, &manager.actor);
        let opened = join_all(chunk.into_iter().map(|(text, password)| open(app, text, password))).await;
        // That took seconds, or minutes.
        manager.still(shared).await?;
        let (mut secrets, mut held, mut slots) = (Vec::new(), Vec::new(), Vec::new());
        let mut keys = BTreeSet::new();
        for result in opened {
            slots.push(match result {
                Opened::Held(public_key) => {
                    held.push(public_key);
                    Slot::Held
                }
                Opened::Secret(secret) => {
                    secrets.push(secret);
                    Slot::Secret
                }
                Opened::Failed(public_key, why) => {
                    keys.extend(public_key);
                    Slot::Failed(public_key, why)
                }
            });
        }
        let secrets = named(secrets).await?;
        keys.extend(held.iter().copied().chain(secrets.iter().map(|(key, _)| *key)));
        let origin = Origin { audit: &app.audit, actor, reason: "from a keystore" };
        origin.begin(held.iter()).await?;
        let still = || manager.is_still(shared);
        let import = Import::begin(shared, (manager.reach(shared)?, &still), (wish, origin), along, &keys).await?;
        let mut held = import.held(held).into_iter();
        let mut imported = import.secrets(secrets).await?.into_iter();
        let lines: Vec<Line> = slots
            .into_iter()
            .map(|slot| {
                let line = match slot {
                    Slot::Failed(public_key, why) => Some(import.failed(public_key, why)),
                    Slot::Held => held.next(),
                    Slot::Secret => imported.next(),
                };
                line.unwrap_or_else(|| nameless("no outcome".to_owned()))
            })
            .collect();
        conclude(app, actor, &lines).await?;
        Ok(lines)
    }
}

/// The place of one keystore in the answer.
enum Slot {
    Held,
    Secret,
    Failed(Option<PublicKey>, String),
}

async fn open(app: &App, text: String, password: SecretText) -> Opened {
    let read = move || parsed(&text, &password).map_err(|why| (Keystore::named_in(text.as_bytes()), why));
    let (keystore, password) = match compute(read).await {
        Ok(Ok(pair)) => pair,
        Ok(Err((name, why))) => return Opened::Failed(name, why),
        Err(error) => return Opened::Failed(None, error.sentence()),
    };
    let name = keystore.public_key();
    if let Some(public_key) = name.filter(|name| !held_of(&app.cluster, &[*name]).is_empty()) {
        return Opened::Held(public_key);
    }
    match app.decrypt.decrypt(keystore, password).await {
        Ok((secret, reading)) => {
            if reading != Reading::Plain {
                tracing::warn!(validator = name.map(tracing::field::display), "a keystore opens with {reading}");
            }
            Opened::Secret(secret)
        }
        Err(why) if name.is_none() => {
            Opened::Failed(None, format!("{}; it names no key, so no history was merged for it", one_line(&why)))
        }
        Err(why) => Opened::Failed(name, one_line(&why)),
    }
}

pub(crate) fn parsed(text: &str, SecretText(password): &SecretText) -> Result<(Keystore, Password), String> {
    if password.len() > PASSWORD_BYTES_MAX {
        return Err(format!("password longer than {PASSWORD_BYTES_MAX} bytes"));
    }
    let keystore = Keystore::parse(text.as_bytes()).map_err(|why| one_line(&why))?;
    Ok((keystore, Password::new(password)))
}
