//! Tests of the sidecar between a plain client and nodes that misbehave on request.

mod harness;
mod instances;
mod keymanager;
mod limits;
mod links;
#[path = "../../../common/net/tests/support/pki.rs"]
pub(crate) mod pki;
mod routing;
mod storms;
mod unix;
