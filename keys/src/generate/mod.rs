//! New validator keys: a mnemonic, the keys derived from it, their keystores and their deposits.
//!
//! A deposit is signed without a permit: its key was just derived, and no slashing rule applies to
//! its domain.

mod address;
mod deposit;
mod error;
mod files;
mod mnemonic;
mod validator;

pub use address::{Address, AddressError};
pub use deposit::{
    AMOUNT_GWEI_DEFAULT, DepositData, DepositTerms, WithdrawalCredentials, deposit_data_json,
};
pub use files::{deposit_data_file_name, keystore_file_name, write_private};
pub use mnemonic::{Mnemonic, Seed};
pub use validator::ValidatorKeys;
