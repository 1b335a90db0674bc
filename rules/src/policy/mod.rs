//! The replicated access policy. Everything that is not granted is denied.
//!
//! The policy decides who may ask, and never affects a slashing verdict. Users of this module
//! supply the current slot, verify certificates, tokens and JWTs (including expiry), and match
//! addresses and hosts.
//!
//! | module | content |
//! |---|---|
//! | `operation` | grantable operations and their names |
//! | `model` | the policy itself |
//! | `caller` | verified credentials |
//! | `token` | stored bearer tokens |
//! | `tags`, `pool` | the keys of a tag, and the entries that a pool consists of |
//! | `decide` | access decisions |
//! | `diff`, `warnings` | changes between policies, and likely mistakes |
//! | `document` | YAML parsing and writing |

mod caller;
mod decide;
mod diff;
mod document;
mod model;
mod operation;
mod pool;
mod tags;
mod token;
mod warnings;

pub use caller::{Caller, CertificateNames, Claims};
pub use decide::{Denial, Permission, Rights};
pub use diff::diff;
pub use document::{FEE_RECIPIENTS_MAX, POLICY_TEXT_BYTES_MAX};
pub use model::{
    Addresses, CertificateMatch, JwtMatch, KeyScope, POLICY_BYTES_MAX, Policy, PolicyClient, Rate,
    Role,
};
pub use operation::{AdminVerb, Grant, KeyManagerVerb, Operation};
pub use pool::{EXITS_ROLE, Pool, RoleTaken};
pub use tags::KeyTags;
pub use token::{BadToken, TOKENS_MAX, TokenRecord, is_valid_name};
