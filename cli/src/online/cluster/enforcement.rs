//! Finds the servers that do not enforce hard quotas.
//!
//! The server that receives a write decides whether its quota is enforced, so every server of the ensemble is queried.

use super::health::name;
use super::survey::survey;
use super::words::Said;
use crate::online::verb::*;

/// Warns on standard error if any server reports that it does not enforce hard quotas.
pub(crate) async fn warn_of_unenforced_quotas(cli: &Cli) {
    let Ok(survey) = survey(cli, &["srvr", "conf"]).await else {
        return;
    };
    let servers = survey.servers.iter();
    let lax = servers.filter(|server| server.said.as_ref().is_ok_and(Said::ignores_hard_quotas));
    let names: Vec<String> = lax.map(name).collect();
    if !names.is_empty() {
        say!(err: "warning: hard limits are not enforced for clients of {}: run 'quorate limits enforce-quotas on', \
            or set enforceQuota=true on every server", escaped(&names.join(", ")));
    }
}
