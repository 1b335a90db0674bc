//! Reads signing histories, and reduces them to the highest slot and epochs of each validator.

mod files;
pub mod maxima;

pub use files::read_histories;
