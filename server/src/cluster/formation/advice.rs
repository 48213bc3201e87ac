//! Chooses the advice for the operator of a server that has no data and has waited for a long time.

use crate::peers::wire::{ServerStatus, Standing};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Advice {
    /// Too few voters respond with the ensemble's data.
    RestoreQuorum,
    /// A quorum responds, so no recovery is needed. Followers also report themselves as unsettled to a server that
    /// has their leader's id.
    FindLeader,
}

impl Advice {
    /// Returns `None` if none of the other servers is unsettled.
    pub(super) fn for_statuses<'a>(others: impl Iterator<Item = &'a ServerStatus>) -> Option<Self> {
        let unsettled: Vec<&ServerStatus> = others
            .filter(|status| status.standing == Standing::Unsettled)
            .collect();
        let has_quorum = unsettled.iter().any(|status| {
            let responding = unsettled
                .iter()
                .filter(|it| it.cluster == status.cluster && status.voters.contains(&it.server));
            responding.count() > status.voters.len() / 2
        });
        match has_quorum {
            true => Some(Self::FindLeader),
            false => (!unsettled.is_empty()).then_some(Self::RestoreQuorum),
        }
    }

    /// The text to append to the reason why `server` waits.
    pub(super) fn text(self, server: u64) -> String {
        match self {
            Self::RestoreQuorum => "; start the missing servers; only if their data is permanently lost, stop the \
                 server that has data and run `quorate recover` on its dataDir, which prints the next steps"
                .to_owned(),
            Self::FindLeader => format!(
                "; a quorum of the ensemble is running: if it serves clients, two processes run as server {server} \
                 and the other one is the leader, so stop this one; otherwise, see the logs of those servers"
            ),
        }
    }
}
