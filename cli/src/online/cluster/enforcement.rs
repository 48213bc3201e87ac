//! Finds the servers that do not enforce hard quotas.
//!
//! The server that receives a write decides whether its quota is enforced, so every server of the ensemble is queried.

use super::health::name;
use super::survey::survey;
use super::words::Said;
use crate::online::verb::*;

const LIMITS: &str = "/zookeeper/limits";

/// Returns a description with the remedy if any server reports that it does not enforce hard quotas.
pub(crate) async fn unenforced_quotas(cli: &Cli) -> Option<String> {
    let survey = survey(cli, &["srvr", "conf"]).await.ok()?;
    let servers = survey.servers.iter();
    let lax = servers.filter(|server| server.said.as_ref().is_ok_and(Said::ignores_hard_quotas));
    let names: Vec<String> = lax.map(name).collect();
    if names.is_empty() || is_switched_on(cli).await == Some(true) {
        return None;
    }
    Some(format!(
        "hard limits are not enforced for clients of {}: run 'quorate limits enforce-quotas on', or set enforceQuota=true \
         on every server",
        escaped(&names.join(", "))
    ))
}

/// Reads the setting of `quorate limits enforce-quotas`, which servers take a moment to load.
async fn is_switched_on(cli: &Cli) -> Option<bool> {
    let client = cli.client().await.ok()?.at_root();
    let (data, _) = client.get(LIMITS).await.ok()?;
    serde_json::from_slice::<serde_json::Value>(&data).ok()?["enforce_quotas"].as_bool()
}
