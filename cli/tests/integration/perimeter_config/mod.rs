//! What the configuration of the perimeter does to a real node: revocation, identities, versions, addresses, tokens.

mod addresses;
mod bad;
mod identities;
mod revocation;
mod site;
mod start;
mod tokens;
