//! What a node and its keyholder say to each other, and the node's end of it. The crate `keyholder`
//! has the other end.

mod client;
pub mod frame;
pub mod kms;
mod parcel;
mod protocol;
mod refusal;

pub use client::{Keyholder, KeyholderError, OnRefusal};
pub use parcel::{Parcel, ParcelKey, Recipient};
pub use protocol::{
    Answer, DataKeySecret, HandOver, Identity, Reply, Request, SignRequest, Status,
};
pub use refusal::Refusal;
