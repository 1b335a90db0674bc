//! TLS files that can be read again while they are in use, for listeners and for outgoing
//! connections.

use parking_lot::Mutex;
use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;

use tokio::sync::watch;

use super::error::TlsError;
use super::expiry::Expiry;
use super::own::OwnCertificate;
use crate::file_watch::FileWatch;

/// The settings of one side of a connection.
pub trait TlsSettings: fmt::Debug + Send + Sync + 'static {
    /// The part of a generation that is specific to this side.
    type Side: Send + Sync;

    /// Every file that [`Self::read`] reads.
    fn files(&self) -> Vec<PathBuf>;

    /// Reads and checks all files. Blocks.
    fn read(&self, alpn: &[Vec<u8>]) -> Result<Generation<Self::Side>, TlsError>;

    /// Refuses a renewed certificate that lacks a key usage which the old one had and this side
    /// needs.
    fn check_renewal(old: &OwnCertificate, new: &OwnCertificate) -> Result<(), TlsError>;
}

/// The TLS material from one read of all files.
pub struct Generation<Side> {
    pub(crate) side: Side,
    pub(super) certificate: OwnCertificate,
    pub(super) expiries: Vec<Expiry>,
}

/// Holds the current generation. A reload replaces it only if all files are usable.
///
/// Open connections keep the keys that they began with, but verify the other side again, and are
/// cut if the new generation would refuse it.
pub struct Reloadable<S: TlsSettings> {
    settings: S,
    pub(super) alpn: Vec<Vec<u8>>,
    pub(crate) generation: watch::Sender<Arc<Generation<S::Side>>>,
    /// The files as they were before the first reading.
    pub(super) files: FileWatch,
    /// Serialises reloads, so that older contents never replace newer ones.
    reloading: Mutex<()>,
}

impl<S: TlsSettings> Reloadable<S> {
    /// Reads the first generation.
    pub fn load(settings: impl Into<S>, alpn: &[&[u8]]) -> Result<Arc<Self>, TlsError> {
        let settings = settings.into();
        let alpn: Vec<Vec<u8>> = alpn.iter().map(|protocol| protocol.to_vec()).collect();

        let mut files = FileWatch::new(settings.files());
        files.record_read_attempt();
        let generation = watch::Sender::new(Arc::new(settings.read(&alpn)?));

        Ok(Arc::new(Self {
            settings,
            alpn,
            generation,
            files,
            reloading: Mutex::default(),
        }))
    }

    /// Reads the files again; after an error the generation in use stays. Blocks.
    pub fn reload(&self) -> Result<(), TlsError> {
        let _one_at_a_time = self.reloading.lock();

        let next = self.settings.read(&self.alpn)?;
        S::check_renewal(&self.current_generation().certificate, &next.certificate)?;
        self.generation.send_replace(Arc::new(next));
        Ok(())
    }

    /// The settings that it was loaded with.
    pub const fn settings(&self) -> &S {
        &self.settings
    }

    /// Our certificate in use.
    pub fn certificate(&self) -> OwnCertificate {
        self.current_generation().certificate.clone()
    }

    /// When each certificate and revocation list in use expires.
    pub fn expiries(&self) -> Vec<Expiry> {
        self.current_generation().expiries.clone()
    }

    pub(crate) fn current_generation(&self) -> Arc<Generation<S::Side>> {
        self.generation.borrow().clone()
    }
}

impl<S: TlsSettings> fmt::Debug for Reloadable<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.settings.fmt(f)
    }
}

pub(super) fn missing_usage_error(new: &OwnCertificate, usage: &str) -> TlsError {
    let name = &new.name;
    TlsError::Unusable(format!(
        "the new certificate of {name} lacks {usage} in its extended key usage: have it issued with {usage}"
    ))
}
