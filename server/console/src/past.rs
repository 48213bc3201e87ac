//! The last hour of this server, kept whether somebody looks or not.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use quorate_client::Zxid;
use quorate_server::admin::samples::{Sample, Sampler};
use quorate_server::raft::leadership::Leadership;
use quorate_server::serving::node::Node;

pub(crate) const LOOK: Duration = Duration::from_secs(1);
const LOOKS_KEPT: usize = 3600;
const LOOKS_PER_SAMPLE: usize = 5;
const EVENTS_KEPT: usize = 50;

/// Each the newest last, with milliseconds since 1970.
#[derive(Default)]
pub(crate) struct Past {
    pub(crate) samples: VecDeque<(i64, Sample)>,
    /// Elections and changes of the members.
    pub(crate) events: VecDeque<(i64, String)>,
    /// When each other voter last responded to this server.
    pub(crate) heard: BTreeMap<u64, i64>,
    zxids: VecDeque<(i64, Zxid)>,
    /// What the last events have said.
    leader: String,
    members: String,
    sampler: Sampler,
    /// Since the last sample.
    looks: usize,
}

fn push<T>(all: &mut VecDeque<T>, kept: usize, one: T) {
    all.push_back(one);
    all.drain(..all.len().saturating_sub(kept));
}

impl Past {
    /// When a write was applied here, to a second, if that was within the hour.
    pub(crate) fn time_of(&self, zxid: Zxid, now_ms: i64) -> Option<i64> {
        let at = self.zxids.partition_point(|(_, applied)| *applied < zxid);
        (at > 0).then(|| self.zxids.get(at).map_or(now_ms, |(ms, _)| *ms))
    }

    /// Notes the current state; called every [`LOOK`].
    pub(crate) fn look(&mut self, server: &Node) {
        if self.looks == 0
            && let Some(sample) = self.sampler.sample(server)
        {
            push(
                &mut self.samples,
                LOOKS_KEPT / LOOKS_PER_SAMPLE,
                (server.clock.wall_ms(), sample),
            );
        }
        self.looks = (self.looks + 1) % LOOKS_PER_SAMPLE;
        let now_ms = server.clock.wall_ms();
        push(
            &mut self.zxids,
            LOOKS_KEPT,
            (now_ms, server.replica.last_zxid()),
        );
        let leader = match server.consensus.leadership() {
            Leadership::Mine { term } => format!(
                "Server {} is the leader, epoch {term}",
                server.config.server_id.max(1)
            ),
            Leadership::Other { leader, term } => {
                format!("Server {leader} is the leader, epoch {term}")
            }
            Leadership::Unknown => "No leader".to_owned(),
        };
        let listed = server.membership.listed();
        if listed.len() > 1 {
            let own = u64::from(server.config.server_id);
            let own = server.health.diagnosis().members.remove(&own);
            let responding = own.into_iter().flat_map(|it| it.round_trips_us.into_keys());
            self.heard.extend(responding.map(|id| (id, now_ms)));
        }
        self.heard
            .retain(|id, _| listed.iter().any(|it| it.server == *id));
        let listed: Vec<_> = listed
            .iter()
            .map(|it| {
                format!(
                    "{}{}",
                    it.server,
                    if it.votes { "" } else { " (non-voting)" }
                )
            })
            .collect();
        let members = match server.is_ensemble() {
            true => format!("Members: {}", listed.join(", ")),
            false => String::new(),
        };
        for (known, now) in [(&mut self.members, members), (&mut self.leader, leader)] {
            if *known != now {
                known.clone_from(&now);
                push(&mut self.events, EVENTS_KEPT, (now_ms, now));
            }
        }
    }
}
