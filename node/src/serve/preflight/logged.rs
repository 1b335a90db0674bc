//! Turns the log lines of a loader into warnings. Loaders report through the log because they also
//! run on reload, but a configuration check has no log to write to.

use crate::config::Diagnostics;
use std::fmt::{Debug, Write as _};
use std::sync::mpsc::{Sender, channel};
use tracing::field::Field;
use tracing::instrument::WithSubscriber as _;
use tracing::{Event, Level, Subscriber};
use tracing_subscriber::layer::{Context, Layer, SubscriberExt as _};

/// Runs `load`; each line that it logs at WARN or ERROR becomes a warning about `key`.
pub(super) fn as_warnings<T>(
    diagnostics: &mut Diagnostics<'_>,
    key: &str,
    load: impl FnOnce() -> T,
) -> T {
    let (sender, lines) = channel();
    let loaded = tracing::subscriber::with_default(
        tracing_subscriber::registry().with(WarningCollector(sender)),
        load,
    );

    lines
        .try_iter()
        .for_each(|line| diagnostics.warn(key, line));
    loaded
}

/// [`as_warnings`] for an async loader.
pub(super) async fn awaited_as_warnings<T>(
    diagnostics: &mut Diagnostics<'_>,
    key: &str,
    load: impl Future<Output = T>,
) -> T {
    let (sender, lines) = channel();
    let loaded = load
        .with_subscriber(tracing_subscriber::registry().with(WarningCollector(sender)))
        .await;

    lines
        .try_iter()
        .for_each(|line| diagnostics.warn(key, line));
    loaded
}

struct WarningCollector(Sender<String>);

impl<S: Subscriber> Layer<S> for WarningCollector {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        if *event.metadata().level() > Level::WARN {
            return;
        }

        let mut message = String::new();
        let mut fields = String::new();
        event.record(&mut |field: &Field, value: &dyn Debug| {
            let _infallible = match field.name() {
                "message" => write!(message, "{value:?}"),
                name => write!(fields, " {name}={value:?}"),
            };
        });

        let line = if fields.is_empty() {
            message
        } else {
            format!("{message} ({})", fields.trim_start())
        };
        let _nobody_listens = self.0.send(line);
    }
}
