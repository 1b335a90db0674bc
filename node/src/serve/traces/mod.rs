//! Exports traces over OTLP/HTTP. The exporter has its own thread, so that encoding, file access
//! and name lookups never delay a signature.

mod collector;
mod exporter;
mod otlp;

pub(super) use collector::Collector;

use crate::config::Config;
use consigner_base::error::Result;
use consigner_base::trace;
use exporter::Exporter;
use std::time::Duration;
use tokio::sync::oneshot;
use tokio_util::sync::{CancellationToken, DropGuard};

/// How long a shutdown waits for the last spans to reach the collector.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

/// The running export; it ends when this is dropped.
pub(super) struct Traces {
    stop: DropGuard,
    ended: oneshot::Receiver<()>,
}

impl Traces {
    /// Turns traces on for this process.
    pub(super) fn start(config: &Config, collector: Collector) -> Result<Self> {
        let sample_ratio = collector.config.sample_ratio;
        tracing::info!(
            endpoint = collector.config.endpoint,
            sample_ratio,
            "tracing is enabled"
        );

        let stop = CancellationToken::new();
        let (exporter, sink) = Exporter::new(collector, otlp::resource(config), stop.clone());
        let (end, ended) = oneshot::channel();
        std::thread::Builder::new()
            .name("consigner-traces".to_owned())
            .spawn(move || {
                // Built here, because a runtime must not be dropped within another.
                match tokio::runtime::Builder::new_current_thread()
                    .enable_all()
                    .build()
                {
                    Ok(runtime) => runtime.block_on(exporter.run()),
                    Err(error) => tracing::error!(%error, "traces cannot be exported"),
                }
                let _nobody_waits = end.send(());
            })?;

        trace::install(sample_ratio, sink);
        Ok(Self {
            stop: stop.drop_guard(),
            ended,
        })
    }

    /// Sends the spans that are still queued.
    pub(super) async fn flush(self) {
        drop(self.stop);
        if tokio::time::timeout(FLUSH_TIMEOUT, self.ended)
            .await
            .is_err()
        {
            tracing::warn!("timed out sending the last spans to the collector");
        }
    }
}
