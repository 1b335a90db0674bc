//! Decides whether a caller may perform an operation with a key.
//!
//! A caller has the roles of every client entry that it matches, plus those of its token. Roles are
//! additive: none revokes what another grants. Only the bound on future slots applies to all
//! callers.

use super::caller::{Caller, CertificateNames, Claims};
use super::model::{CertificateMatch, JwtMatch, KeyScope, Policy, PolicyClient, Rate, Role};
use super::operation::Operation;
use super::tags::KeyTags;
use crate::message::{RequestDetails, SignRequest, SigningType};
use crate::primitives::{Address, PublicKey, Root, Slot};
use std::borrow::Cow;
use std::collections::BTreeSet;

/// A granted request, with the client and role that grant it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Permission {
    /// The client whose role grants it; `token:NAME` for a token.
    pub client: String,
    pub role: String,
    /// That client's rate limit, if any.
    pub rate: Option<Rate>,
}

/// A denied request. The text is sent to the caller: it names what the server saw, never another
/// client's rights.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Denial {
    /// The caller's credentials match no client of the policy.
    #[error("no client of the policy matches these credentials: {seen}")]
    UnknownCaller {
        /// See [`Caller::describe`].
        seen: String,
    },
    /// No role of the client has the operation.
    #[error("the policy does not grant {operation} to {client}")]
    NotGranted {
        client: String,
        /// What was asked for.
        operation: Operation,
    },
    /// Roles of the client have the operation, but not for this key.
    #[error("the policy does not grant {operation} with key {key} to {client}")]
    KeyNotGranted {
        client: String,
        /// What was asked for.
        operation: Operation,
        key: PublicKey,
    },
    /// Roles of the client have operation and key, but not with this fee recipient.
    #[error("the policy does not allow {client} to use the fee recipient {fee_recipient}")]
    FeeRecipient {
        client: String,
        /// The fee recipient in the message.
        fee_recipient: Address,
    },
    /// Roles of the client may sign deposits with the key, but not to these credentials.
    #[error(
        "the policy does not allow {client} to sign deposits to the withdrawal credentials {credentials}"
    )]
    WithdrawalCredentials { client: String, credentials: Root },
    /// The message is too far ahead of the clock.
    #[error("slot {asked} is more than {bound} slots ahead of the clock, which is at slot {now}")]
    TooFarAhead {
        /// The slot, or the first slot of the epoch, of the message.
        asked: Slot,
        /// The policy's bound.
        bound: u64,
        /// The current slot.
        now: Slot,
    },
    /// The policy has a bound that this node cannot apply.
    #[error(
        "the policy limits future slots, but this node does not know the genesis time: set genesis-time"
    )]
    NoClock,
}

/// A caller's client entries and roles, resolved once for many checks.
#[derive(Debug, Clone)]
pub struct Rights<'p> {
    policy: &'p Policy,
    tags: &'p KeyTags,
    granted_roles: Vec<GrantedRole<'p>>,
    client: Cow<'p, str>,
    rate: Option<Rate>,
}

#[derive(Debug, Clone)]
struct GrantedRole<'p> {
    client: Cow<'p, str>,
    rate: Option<Rate>,
    name: &'p str,
    role: &'p Role,
}

impl Policy {
    /// The name and rate limit of the first client that the caller matches, or else of the caller's
    /// token.
    #[must_use]
    pub fn identify(&self, caller: &Caller<'_>) -> Option<(String, Option<Rate>)> {
        let no_tags = KeyTags::default();
        let rights = self.rights(caller, &no_tags).ok()?;
        Some((rights.client.into_owned(), rights.rate))
    }

    /// Resolves a caller's rights, or fails with [`Denial::UnknownCaller`].
    pub fn rights<'p>(
        &'p self,
        caller: &Caller<'_>,
        tags: &'p KeyTags,
    ) -> Result<Rights<'p>, Denial> {
        let clients = self
            .clients
            .iter()
            .filter(|client| client.matches_caller(caller));
        let clients = clients.map(|client| {
            (
                Cow::Borrowed(client.name.as_str()),
                client.rate,
                &client.roles,
            )
        });
        let token = caller.token.map(|token| {
            (
                Cow::Owned(format!("token:{}", token.name)),
                None,
                &token.roles,
            )
        });

        let mut first_match = None;
        let mut granted_roles = Vec::new();
        for (client, rate, roles) in clients.chain(token) {
            first_match.get_or_insert_with(|| (client.clone(), rate));
            // A token may name a role that was removed from the policy; that role grants nothing.
            let roles = roles
                .iter()
                .filter_map(|name| self.roles.get_key_value(name));
            granted_roles.extend(roles.map(|(name, role)| GrantedRole {
                client: client.clone(),
                rate,
                name,
                role,
            }));
        }

        match first_match {
            Some((client, rate)) => Ok(Rights {
                policy: self,
                tags,
                granted_roles,
                client,
                rate,
            }),
            None => Err(Denial::UnknownCaller {
                seen: caller.describe(),
            }),
        }
    }
}

impl Rights<'_> {
    /// The client's name; the first in the document if several match.
    #[must_use]
    pub fn client(&self) -> &str {
        &self.client
    }

    /// That client's rate limit.
    #[must_use]
    pub const fn rate(&self) -> Option<Rate> {
        self.rate
    }

    /// Checks that the caller may perform an operation with `key`.
    ///
    /// Without a key, it is enough that a role has the operation.
    pub fn decide(
        &self,
        operation: Operation,
        key: Option<&PublicKey>,
    ) -> Result<Permission, Denial> {
        self.roles_granting(operation, key)?
            .next()
            .map(GrantedRole::permission)
            .ok_or_else(|| match key {
                Some(key) => Denial::KeyNotGranted {
                    client: self.client.clone().into_owned(),
                    operation,
                    key: *key,
                },
                None => self.not_granted(operation),
            })
    }

    /// Whether [`Self::decide`] would allow this key; for checking many keys.
    #[must_use]
    pub fn allows_key(&self, operation: Operation, key: &PublicKey) -> bool {
        self.roles_granting(operation, Some(key))
            .is_ok_and(|mut granting_roles| granting_roles.next().is_some())
    }

    /// Whether the caller may perform the operation with every key whose own tag is `tag`.
    #[must_use]
    pub fn allows_tag(&self, operation: Operation, tag: Option<&str>) -> bool {
        self.roles_with(operation).any(|role| role.covers_tag(tag))
    }

    /// Whether the caller may perform the operation with every key, now and later.
    #[must_use]
    pub fn covers_all(&self, operation: Operation) -> bool {
        self.roles_with(operation).any(Role::covers_all)
    }

    /// The tags that the caller's roles with this operation name.
    #[must_use]
    pub fn tags(&self, operation: Operation) -> BTreeSet<String> {
        let roles = self.roles_with(operation);
        roles.flat_map(Role::tags).cloned().collect()
    }

    /// Whether the caller may do all that `other` allows with this operation: with as many keys, now and
    /// later, and with as many fee recipients and withdrawal credentials.
    #[must_use]
    pub fn includes(&self, other: &Role, operation: Operation) -> bool {
        let own = || {
            self.roles_with(operation)
                .filter(|role| role.pins_no_more_than(other, operation))
        };
        let has_tag = |tag| own().any(|role| role.covers_tag(tag));
        let has_key = |key| own().any(|role| role.covers_key(self.policy, self.tags, key));
        match &other.keys {
            None | Some(KeyScope::All) => own().any(Role::covers_all),
            Some(KeyScope::Untagged) => has_tag(None),
            Some(KeyScope::Tags(tags)) => tags.iter().all(|tag| has_tag(Some(tag))),
            Some(KeyScope::Keys(keys)) => keys.iter().all(has_key),
        }
    }

    /// Checks a sign request's key, type, fee recipient, withdrawal credentials and distance ahead of the
    /// clock. `now` is the current slot, if the node knows the genesis time.
    pub fn admit(&self, request: &SignRequest, now: Option<Slot>) -> Result<Permission, Denial> {
        let operation = Operation::Sign(request.signing_type);
        let key = Some(&request.public_key);
        let mut permission = self.decide(operation, key)?;
        let first_role = |allows: &dyn Fn(&Role) -> bool| {
            let mut roles = self.roles_granting(operation, key).ok()?;
            let found = roles.find(|granted| allows(granted.role));
            found.map(GrantedRole::permission)
        };

        let RequestDetails {
            fee_recipient,
            withdrawal_credentials,
            ..
        } = request.particulars;
        if let Some(fee_recipient) =
            fee_recipient.filter(|_| request.signing_type.names_fee_recipient())
        {
            let allowed =
                first_role(&|role| pin_allows(role.fee_recipients.as_ref(), &fee_recipient));
            permission = allowed.ok_or(Denial::FeeRecipient {
                client: permission.client,
                fee_recipient,
            })?;
        }
        if let Some(credentials) = withdrawal_credentials {
            let allowed =
                first_role(&|role| pin_allows(role.withdrawal_credentials.as_ref(), &credentials));
            permission = allowed.ok_or(Denial::WithdrawalCredentials {
                client: permission.client,
                credentials,
            })?;
        }

        self.check_future_slots(request, now)?;
        Ok(permission)
    }

    fn check_future_slots(
        &self,
        request: &SignRequest,
        current_slot: Option<Slot>,
    ) -> Result<(), Denial> {
        let (Some(slots_ahead_max), Some(moment)) =
            (self.policy.future_slots, request.particulars.moment)
        else {
            return Ok(());
        };

        let current_slot = current_slot.ok_or(Denial::NoClock)?;
        let requested_slot = moment.slot();
        // Allow one extra slot: a client sends its request at the start of a slot, when a clock
        // that is slightly behind still shows the previous one.
        let latest_allowed = current_slot
            .saturating_add(slots_ahead_max)
            .saturating_add(1);
        if requested_slot > latest_allowed {
            Err(Denial::TooFarAhead {
                asked: requested_slot,
                bound: slots_ahead_max,
                now: current_slot,
            })
        } else {
            Ok(())
        }
    }

    /// The roles that grant an operation for this key. Fails if no role grants the operation at
    /// all.
    fn roles_granting<'s>(
        &'s self,
        operation: Operation,
        key: Option<&'s PublicKey>,
    ) -> Result<impl Iterator<Item = &'s GrantedRole<'s>>, Denial> {
        let mut granting_roles = self
            .granted_roles
            .iter()
            .filter(move |granted| granted.role.grants(operation))
            .peekable();
        if granting_roles.peek().is_none() {
            return Err(self.not_granted(operation));
        }

        Ok(granting_roles.filter(move |granted| {
            key.is_none_or(|key| granted.role.covers_key(self.policy, self.tags, key))
        }))
    }

    fn roles_with(&self, operation: Operation) -> impl Iterator<Item = &Role> {
        let roles = self.granted_roles.iter().map(|granted| granted.role);
        roles.filter(move |role| role.grants(operation))
    }

    fn not_granted(&self, operation: Operation) -> Denial {
        Denial::NotGranted {
            client: self.client.clone().into_owned(),
            operation,
        }
    }
}

impl GrantedRole<'_> {
    fn permission(&self) -> Permission {
        Permission {
            client: self.client.clone().into_owned(),
            role: self.name.to_owned(),
            rate: self.rate,
        }
    }
}

impl Role {
    /// Whether the role grants an operation, ignoring keys. Signing implies listing.
    fn grants(&self, operation: Operation) -> bool {
        let is_listing = operation == Operation::ListKeys;
        self.operations
            .iter()
            .any(|grant| grant.includes(operation) || (is_listing && grant.signs()))
    }

    /// Whether this role lets the operation name whatever `other` does.
    fn pins_no_more_than(&self, other: &Self, operation: Operation) -> bool {
        let Operation::Sign(signing_type) = operation else {
            return true;
        };
        if signing_type == SigningType::Deposit {
            return pin_includes(
                self.withdrawal_credentials.as_ref(),
                other.withdrawal_credentials.as_ref(),
            );
        }
        !signing_type.names_fee_recipient()
            || pin_includes(self.fee_recipients.as_ref(), other.fee_recipients.as_ref())
    }
}

/// A role that pins nothing allows any value.
fn pin_allows<T: Ord>(pinned: Option<&BTreeSet<T>>, value: &T) -> bool {
    pinned.is_none_or(|allowed| allowed.contains(value))
}

fn pin_includes<T: Ord>(pinned: Option<&BTreeSet<T>>, other: Option<&BTreeSet<T>>) -> bool {
    pinned.is_none_or(|allowed| other.is_some_and(|other| other.is_subset(allowed)))
}

impl PolicyClient {
    /// Whether the caller has every credential that the entry requires. An entry that requires none
    /// matches nobody.
    fn matches_caller(&self, caller: &Caller<'_>) -> bool {
        let certificate_matches = self.certificate.as_ref().map(|required| {
            caller
                .certificate
                .as_ref()
                .is_some_and(|presented| required.is_satisfied_by(presented))
        });
        let jwt_matches = self.jwt.as_ref().map(|required| {
            caller
                .claims
                .is_some_and(|presented| required.is_satisfied_by(presented))
        });

        // `None` means that the credential is not required, `Some(false)` that it is required but
        // does not match.
        matches!(
            (certificate_matches, jwt_matches),
            (Some(true), None | Some(true)) | (None, Some(true))
        )
    }
}

impl CertificateMatch {
    fn is_satisfied_by(&self, presented: &CertificateNames<'_>) -> bool {
        let Self {
            common_name,
            dns,
            uri,
            fingerprint,
        } = self;
        let has_criteria =
            common_name.is_some() || dns.is_some() || uri.is_some() || fingerprint.is_some();

        has_criteria
            && common_name
                .as_deref()
                .is_none_or(|name| presented.common_name == Some(name))
            && dns.as_ref().is_none_or(|name| {
                presented
                    .dns_names
                    .iter()
                    .any(|presented| presented.eq_ignore_ascii_case(name))
            })
            && uri.as_ref().is_none_or(|uri| presented.uris.contains(uri))
            && fingerprint.is_none_or(|fingerprint| presented.fingerprint == Some(fingerprint))
    }
}

impl JwtMatch {
    fn is_satisfied_by(&self, presented: &Claims) -> bool {
        let has_claim = |(name, wanted): (&String, &std::collections::BTreeSet<String>)| {
            presented
                .values
                .get(name)
                .is_some_and(|values| wanted.iter().all(|value| values.contains(value)))
        };

        // Require a subject or a claim: the issuer alone proves only that the caller has an account
        // with that issuer.
        (self.subject.is_some() || !self.claims.is_empty())
            && presented.issuer == self.issuer
            && self
                .subject
                .as_ref()
                .is_none_or(|subject| *subject == presented.subject)
            && self.claims.iter().all(has_claim)
    }
}

#[cfg(test)]
mod tests;
