//! Listener settings on a real node: revocation, identities, TLS versions, addresses, tokens.

mod addresses;
mod bad;
mod identities;
mod revocation;
mod site;
mod start;
mod tokens;
