//! Imports keys. A `candidate` has passed the objections of `protection`, gets its `floor`, and is
//! committed in one command with that floor and its history.

pub(crate) mod candidate;
pub(crate) mod commit;
pub(crate) mod floor;
mod note;
pub(crate) mod protection;
pub(crate) mod result;
