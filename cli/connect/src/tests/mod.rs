//! Tests of the sidecar between a plain client and nodes that misbehave on request.

mod certificates;
mod harness;
mod instances;
mod keymanager;
mod limits;
mod routing;
mod storms;
mod unix;
