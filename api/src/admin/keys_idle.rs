//! `GET /admin/v1/keys/idle[?epochs=N|?seconds=N]`: validators that have not attested for that
//! long. With `tag=NAME`, only those of that tag.

use super::keys_tags::keys_of;
use crate::admission::Admin;
use crate::admission::memory::Item;
use crate::error::ApiError;
use crate::idle::{self, IDLE_EPOCHS};
use crate::offload::run_blocking;
use crate::query::{pairs, values};
use axum::extract::RawQuery;
use axum::response::Response;

pub(crate) async fn get(admin: Admin, RawQuery(query): RawQuery) -> Result<Response, ApiError> {
    let query = query.unwrap_or_default();
    let epochs =
        parse_epochs(&query, admin.app.network.epoch_duration_ms().max(1)).ok_or_else(|| {
            ApiError::BadRequest(
                "apart from tag=NAME, the query must be empty, epochs=N or seconds=N, where N is at least 1".to_owned(),
            )
        })?;

    admin.app.barrier().await?;
    admin.recheck_locally()?;
    let memory = admin.app.reserve_per_key(Item::Entry)?;
    let tag = values(&query, "tag").next();
    let of_tag = tag.map(|tag| keys_of(&admin.app, tag)).transpose()?;

    run_blocking(move || {
        let access = admin.key_access()?;
        memory.into_json(&idle::report(&admin.app, epochs, |keys| {
            access.filter_allowed(of_tag.unwrap_or(keys))
        }))
    })
    .await?
}

/// Parses the query into a number of epochs. Seconds are rounded up to whole epochs.
fn parse_epochs(query: &str, epoch_ms: u64) -> Option<u64> {
    let times = pairs(query).filter(|(name, _)| *name != "tag");
    let epochs = match times.collect::<Vec<_>>()[..] {
        [] => IDLE_EPOCHS,
        [("epochs", count)] => count.parse().ok()?,
        [("seconds", count)] => count
            .parse::<u64>()
            .ok()?
            .saturating_mul(1000)
            .div_ceil(epoch_ms),
        _ => return None,
    };
    (epochs > 0).then_some(epochs)
}

#[cfg(test)]
mod tests {
    use super::parse_epochs;

    #[test]
    fn a_time_is_rounded_up_to_epochs() {
        for (query, expected) in [
            ("", 3),
            ("epochs=7", 7),
            ("epochs=+7", 7),
            ("seconds=1", 1),
            ("seconds=384", 1),
            ("seconds=385", 2),
        ] {
            assert_eq!(parse_epochs(query, 384_000), Some(expected), "{query}");
        }

        for query in ["epochs=0", "seconds=-1", "epochs=1&seconds=1", "days=1"] {
            assert_eq!(parse_epochs(query, 384_000), None, "{query}");
        }
    }
}
