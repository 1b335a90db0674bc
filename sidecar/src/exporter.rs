//! The listener from which Prometheus reads the sidecar's metrics.

use crate::dispatch::CurrentDispatcher;
use crate::listen::bind_tcp;
use crate::options::MetricsOptions;
use crate::queue::Class;
use crate::telemetry;
use consigner_base::error::Result;
use consigner_net::{AddressRules, ListenerLimits, prometheus};
use std::net::SocketAddr;
use std::time::Duration;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

/// The most connections to the metrics listener, which serves only one or two scrapers.
const CONNECTIONS_MAX: usize = 16;

const SCRAPE_DEADLINE: Duration = Duration::from_secs(1);

/// The running metrics listener. It serves until it is stopped or dropped.
pub(super) struct Exporter {
    pub options: MetricsOptions,
    /// Its address, with the port that was actually bound.
    pub addr: SocketAddr,
    stop: CancellationToken,
    task: JoinSet<usize>,
}

impl Exporter {
    pub async fn start(options: MetricsOptions, dispatcher: CurrentDispatcher) -> Result<Self> {
        let limits = ListenerLimits::one_caller(CONNECTIONS_MAX);
        let listener = bind_tcp("metrics", options.listen, &limits, SCRAPE_DEADLINE).await?;
        let listener = listener.with_addresses(AddressRules::new(
            options.callers.clone().unwrap_or_default(),
        ));
        let addr = listener.local_addr();
        prometheus::recorder();
        telemetry::describe();

        let health = dispatcher.clone();
        let service = prometheus::service(
            options.hosts.clone(),
            options.log_lines_dropped,
            move || health.borrow().nodes.check_any_up(),
            move || {
                let dispatcher = dispatcher.borrow();
                telemetry::update_gauges(&dispatcher.nodes, dispatcher.ranked(Class::Votes)[0]);
                String::new()
            },
        );

        let stop = CancellationToken::new();
        let serving = listener.serve(service, stop.clone());
        let mut task = JoinSet::new();
        task.spawn(serving);
        Ok(Self {
            options,
            addr,
            stop,
            task,
        })
    }

    /// Returns once the port is free.
    pub async fn stop(self) {
        self.stop.cancel();
        self.task.join_all().await;
    }
}
