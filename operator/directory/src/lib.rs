//! The directory that `consigner init` writes: all files of a production cluster, kept up to date.
//!
//! ```text
//! request -> plan -> texts, certificates -> batch -> directory -> goal, for the hosts
//!             ^------- plan.json, shared.yaml ---------'   for every later change
//! ```
//!
//! The jobs are in [`create`], [`extend`], [`update`], [`renew`] and [`restore`]. None of them changes a
//! host. Each returns what it has written, and passes its [`Warning`]s to the caller.

pub mod backups;
pub mod batch;
mod certificates;
pub mod certs;
pub mod create;
mod derive;
pub mod extend;
pub mod fee_recipients;
pub mod formation;
pub mod goal;
pub mod host;
mod in_place;
mod lockout;
mod lookup;
mod master_key;
mod migrate;
pub mod pending;
pub mod plan;
pub mod pool;
pub mod principal;
pub mod protection;
mod read;
pub mod renew;
mod replace_ca;
pub mod restore;
pub mod restore_record;
pub mod retired;
pub mod revisions;
mod revoke;
pub mod settings;
pub mod shared;
pub mod sidecar;
pub mod texts;
pub mod threshold;
pub mod update;
mod warning;

pub use in_place::{ContainerHost, place_first_node};
pub use lockout::read_profile;
pub use lookup::{
    admin_client, admin_profile, check_master_key_has_arrived, directory_of, has_declined_policy,
    is_init_directory, note_formed, retired_names,
};
pub use read::Directory;
pub use warning::{Warn, Warning};

use sha2::{Digest as _, Sha256};

/// The SHA-256 of `content`, as `sha256sum` prints it.
pub fn checksum(content: impl AsRef<[u8]>) -> String {
    hex::encode(Sha256::digest(content))
}
