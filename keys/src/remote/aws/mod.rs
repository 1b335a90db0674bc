//! The AWS SDK: how it is set up here, and what its errors mean. Credentials come from the standard chain only.

mod arn;
mod connection;
mod errors;

pub(crate) use arn::KeyArn;
pub(crate) use connection::Connection;
pub(crate) use errors::{by_code, code, failed_with};
