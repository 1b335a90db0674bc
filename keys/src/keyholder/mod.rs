//! The protocol between a node and its keyholder, and the node's client. The server is in the
//! `keyholder` crate.

mod client;
pub mod frame;
pub mod kms;
mod parcel;
mod protocol;
mod refusal;
pub mod shares;

pub use client::{Keyholder, KeyholderError, OnRefusal};
pub use parcel::{Parcel, ParcelKey, Recipient};
pub use protocol::{
    Answer, DataKeySecret, HandOver, Identity, Reply, Request, SignRequest, Status,
};
pub use refusal::Refusal;
