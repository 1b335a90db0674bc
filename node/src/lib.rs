//! One signer node as a library: its configuration, its key sources, the archive exporter, and the
//! wiring that starts and stops them.

#[cfg(feature = "postgres")]
pub mod archive;
pub mod batch;
pub mod certs;
pub mod config;
pub mod files;
pub mod report;
pub mod serve;
pub mod source;
pub mod user;

/// mimalloc, because the system allocator accounts for a tenth of the CPU time of a signature. It
/// is set here, since `cli` is not optimized.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;
