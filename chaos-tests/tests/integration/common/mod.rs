//! What several chaos tests share.

pub mod balancer;
pub mod callers;
pub mod disaster;
pub mod growth;
pub mod harness;
pub mod image;
pub mod keyholder;
pub mod outcast;
pub mod policy;
pub mod scenario;
