//! Reads from a running node which of its guards are on.

use crate::oracle::RequestRecorder;
use serde_json::Value;

/// The guards that a configuration can turn off.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Mode {
    /// The ceiling and the gap rule.
    pub has_gap_rule: bool,
    pub has_keyholder: bool,
    pub has_policy: bool,
}

impl Mode {
    /// That of a cluster as `consigner init` writes it.
    pub const OF_INIT: Self = Self {
        has_gap_rule: true,
        has_keyholder: true,
        has_policy: true,
    };

    /// Asks the node with this id and URL. Fails while its cluster has not yet adopted its settings
    /// for the gap rule.
    pub async fn read(recorder: &RequestRecorder, id: u64, url: &str) -> Result<Self, String> {
        let status = get(recorder, url, "/admin/v1/cluster/status").await?;
        let mut nodes = status["nodes"].as_array().into_iter().flatten();
        let own = nodes.find(|node| node["id"] == id).unwrap_or(&Value::Null);

        let time = &own["status"]["description"]["time"];
        let has_gap_rule = flag(time, "is_in_force")?;
        if has_gap_rule != (flag(time, "is_enabled")? && flag(time, "has_genesis_time")?) {
            return Err(format!("the node and its cluster differ: {time}"));
        }

        let keyholder = format!("/admin/v1/keyholder?nonce=0x{}", "00".repeat(32));
        let keyholder = get(recorder, url, &keyholder).await?;
        let policy = get(recorder, url, "/admin/v1/policy").await?;
        Ok(Self {
            has_gap_rule,
            has_keyholder: flag(&keyholder, "configured")?,
            has_policy: policy["policy"].is_string(),
        })
    }
}

async fn get(recorder: &RequestRecorder, url: &str, path: &str) -> Result<Value, String> {
    let answer = recorder.look(url, path).await;
    let answer = answer.map_err(|error| format!("{path}: {error}"))?;

    let json = serde_json::from_slice(&answer.body).ok();
    json.filter(|_| answer.status == 200).ok_or_else(|| {
        let body = String::from_utf8_lossy(&answer.body);
        format!("{path}: {} {body}", answer.status)
    })
}

fn flag(object: &Value, name: &str) -> Result<bool, String> {
    object[name]
        .as_bool()
        .ok_or_else(|| format!("no {name} in {object}"))
}
