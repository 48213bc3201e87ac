//! Parses a server's responses to four-letter words.

use std::collections::BTreeMap;
use std::str::FromStr;

use quorate_server::health::diagnosis::Diagnosis;

/// The response to one four-letter word.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Answer {
    Text(String),
    /// The server is running but not serving clients. Holds the reason, if it gave one.
    NotServing(Option<String>),
    /// `4lw.commands.whitelist` lacks the word.
    NotAllowed,
}

impl Answer {
    pub(super) fn of(text: String) -> Self {
        let mut lines = text.lines();
        let first = lines.next().unwrap_or_default();
        if first.contains("is not currently serving requests") {
            let why = lines.next().filter(|why| !why.is_empty());
            return Self::NotServing(why.map(str::to_owned));
        }
        match first.contains("is not executed because it is not in the whitelist") {
            true => Self::NotAllowed,
            false => Self::Text(text),
        }
    }
}

/// A member's state according to the leader. Every Quorate server can report it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct State {
    pub(super) id: u64,
    pub(super) is_observer: bool,
    /// `leads`, `follows`, `joins`, or `silent`.
    pub(super) how: String,
    /// The last zxid on the member's disk.
    pub(super) zxid: i64,
}

impl State {
    fn parse(line: &str) -> Option<Self> {
        let mut parts = line.strip_prefix("server.")?.split('\t');
        Some(Self {
            id: parts.next()?.parse().ok()?,
            is_observer: parts.next()? == "observer",
            how: parts.next()?.to_owned(),
            zxid: hexadecimal(parts.next()?)?,
        })
    }

    /// Returns true if the member counts towards a quorum.
    pub(super) fn votes(&self) -> bool {
        !self.is_observer && matches!(&*self.how, "leads" | "follows")
    }

    /// Returns the member's role, in the terms that `srvr` uses.
    pub(super) fn role(&self) -> &'static str {
        match &*self.how {
            "leads" => "leader",
            "silent" => "down",
            _ if self.is_observer => "observer",
            _ => "follower",
        }
    }
}

/// Why a server with a quorum rejects clients or writes, as its `peer` reports it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Condition {
    pub(super) name: String,
    pub(super) explanation: String,
}

impl Condition {
    /// Returns true for a drain. Every other condition affects the whole ensemble.
    pub(super) fn is_drain(&self) -> bool {
        self.name == "draining"
    }
}

#[derive(Clone, Copy, Debug)]
pub(super) struct EtcdTraffic {
    /// The number of calls since the server started.
    pub(super) calls: u64,
    pub(super) connections: u64,
    pub(super) watches: u64,
}

/// One server's responses, keyed by four-letter word.
#[derive(Clone, Debug, Default)]
pub(super) struct Said(pub(super) BTreeMap<&'static str, Answer>);

impl Said {
    pub(super) fn text(&self, word: &str) -> Option<&str> {
        match self.0.get(word)? {
            Answer::Text(text) => Some(text),
            _ => None,
        }
    }

    /// Returns `Ok` if the server is serving clients, and otherwise the reason, if it gave one.
    pub(super) fn serves(&self) -> Result<(), Option<&str>> {
        let unserved = self.0.values().filter_map(|answer| match answer {
            Answer::NotServing(why) => Some(why.as_deref()),
            _ => None,
        });
        // Not every response includes the reason. `max` prefers one that does.
        unserved.max().map_or(Ok(()), Err)
    }

    /// Marks the server as not serving because of `why`, unless it already rejects writes.
    pub(super) fn or_not_serving(self, why: &str) -> Self {
        match self.takes_writes() {
            true => Self(BTreeMap::from([(
                "srvr",
                Answer::NotServing(Some(why.to_owned())),
            )])),
            false => self,
        }
    }

    pub(super) fn is_refused(&self, word: &str) -> bool {
        self.0.get(word) == Some(&Answer::NotAllowed)
    }

    /// Returns a value from `srvr`, whose lines look like `Mode: leader`.
    pub(super) fn srvr(&self, name: &str) -> Option<&str> {
        let lines = self.text("srvr")?.lines();
        let mut values = lines.filter_map(|line| line.split_once(": "));
        values.find_map(|(key, value)| (key == name).then_some(value.trim()))
    }

    pub(super) fn number(&self, name: &str) -> Option<u64> {
        self.srvr(name)?.parse().ok()
    }

    /// Returns a value from `mntr`, whose lines look like `zk_server_state`, a tab, `leader`.
    pub(super) fn mntr(&self, name: &str) -> Option<&str> {
        let lines = self.text("mntr")?.lines();
        let mut values = lines.filter_map(|line| line.strip_prefix("zk_")?.split_once('\t'));
        values.find_map(|(key, value)| (key == name).then_some(value.trim()))
    }

    pub(super) fn figure<T: FromStr>(&self, name: &str) -> Option<T> {
        self.mntr(name)?.parse().ok()
    }

    /// Returns a value from `conf`, whose lines look like `serverId=1`.
    pub(super) fn conf(&self, name: &str) -> Option<&str> {
        let lines = self.text("conf")?.lines();
        let mut values = lines.filter_map(|line| line.split_once('='));
        values.find_map(|(key, value)| (key == name).then_some(value.trim()))
    }

    /// Returns the server's own ID, from `peer`.
    pub(super) fn server_id(&self) -> Option<u64> {
        let id = self.text("peer")?.lines().next()?;
        id.strip_prefix("server_id\t")?.parse().ok()
    }

    /// Returns the states of all members, from `peer`. Empty if there is no leader.
    pub(super) fn states(&self) -> Vec<State> {
        let lines = self.text("peer").unwrap_or_default().lines();
        lines.filter_map(State::parse).collect()
    }

    /// Returns for how many seconds a membership change has made no progress, and why, from the
    /// leader's `peer`.
    pub(super) fn stuck_change(&self) -> Option<(u64, String)> {
        let mut lines = self.text("peer")?.lines();
        let (seconds, reason) =
            lines.find_map(|line| line.strip_prefix("stuck\t")?.split_once('\t'))?;
        Some((seconds.parse().ok()?, reason.to_owned()))
    }

    /// Returns the traffic of the etcd port, from `peer`. ZooKeeper and servers
    /// without that port report none.
    pub(super) fn etcd_traffic(&self) -> EtcdTraffic {
        let mut lines = self.text("peer").unwrap_or_default().lines();
        let line = lines.find_map(|line| line.strip_prefix("etcd\t"));
        let mut numbers = line.unwrap_or_default().split('\t');
        let mut next = || numbers.next().and_then(|it| it.parse().ok()).unwrap_or(0);
        EtcdTraffic {
            calls: next(),
            connections: next(),
            watches: next(),
        }
    }

    /// The diagnosis in the response to `peer`. ZooKeeper has none.
    pub(super) fn diagnosis(&self) -> Option<Diagnosis> {
        let mut lines = self.text("peer")?.lines();
        serde_json::from_str(lines.find_map(|line| line.strip_prefix("diagnosis\t"))?).ok()
    }

    /// The conditions in the response to `peer`.
    pub(super) fn conditions(&self) -> Vec<Condition> {
        self.explained("condition")
    }

    /// The warnings in the response to `peer`: the server still serves everything, but needs attention.
    pub(super) fn warnings(&self) -> Vec<Condition> {
        self.explained("warning")
    }

    fn explained(&self, kind: &str) -> Vec<Condition> {
        let condition = |line: &str| {
            let (name, explanation) = line
                .strip_prefix(kind)?
                .strip_prefix('\t')?
                .split_once('\t')?;
            Some(Condition {
                name: name.to_owned(),
                explanation: explanation.to_owned(),
            })
        };
        let lines = self.text("peer").unwrap_or_default().lines();
        lines.filter_map(condition).collect()
    }

    pub(super) fn is_drained(&self) -> bool {
        self.conditions().iter().any(Condition::is_drain)
    }

    /// Returns true if `peer` reports `enforceQuota=false`. ZooKeeper does not report it.
    pub(super) fn ignores_hard_quotas(&self) -> bool {
        let mut lines = self.text("peer").unwrap_or_default().lines();
        lines.any(|line| line == "setting\tenforceQuota\tfalse")
    }

    /// Returns true if `peer` shows an ensemble member that knows no leader.
    pub(super) fn knows_no_leader(&self) -> bool {
        self.server_id().is_some_and(|id| id != 0) && self.states().is_empty()
    }

    pub(super) fn role(&self) -> Option<&str> {
        self.srvr("Mode")
    }

    pub(super) fn takes_writes(&self) -> bool {
        matches!(
            self.role(),
            Some("leader" | "follower" | "observer" | "standalone")
        )
    }

    pub(super) fn zxid(&self) -> Option<i64> {
        hexadecimal(self.srvr("Zxid")?)
    }

    /// Returns the minimum, mean and maximum latency since startup, in milliseconds.
    pub(super) fn latency_ms(&self) -> Option<[f64; 3]> {
        let mut figures = self.srvr("Latency min/avg/max")?.split('/');
        let mut next = || figures.next()?.parse().ok();
        Some([next()?, next()?, next()?])
    }

    /// Returns the product and version, such as `quorate 0.2.0` or `zookeeper 3.8.4`.
    pub(super) fn version(&self) -> Option<String> {
        let text = self.srvr("Zookeeper version")?;
        if let Some((version, _)) = self.build() {
            return Some(format!("quorate {version}"));
        }
        let number = text.split(['-', ',', ' ']).next()?;
        Some(format!("zookeeper {number}"))
    }

    /// Returns the commit that the server was built from, if it was known at build time.
    pub(super) fn commit(&self) -> Option<&str> {
        self.build()?.1
    }

    /// Parses the version and commit from `3.9.5-quorate-0.2.0-0123456789, built on ..`.
    fn build(&self) -> Option<(&str, Option<&str>)> {
        let (_, ours) = self.srvr("Zookeeper version")?.split_once("-quorate-")?;
        let ours = ours.split(',').next()?;
        Some(match ours.split_once('-') {
            Some((version, commit)) => (version, Some(commit)),
            None => (ours, None),
        })
    }

    pub(super) fn is_quorate(&self) -> bool {
        self.srvr("Zookeeper version")
            .is_some_and(|version| version.contains("-quorate-"))
    }

    /// Returns the tree's digests, keyed by zxid.
    pub(super) fn digests(&self) -> BTreeMap<i64, String> {
        let lines = self.text("hash").unwrap_or_default().lines();
        let digests = lines.filter_map(|line| {
            let (zxid, digest) = line.split_once(": ")?;
            Some((hexadecimal(zxid)?, digest.trim().to_owned()))
        });
        digests.collect()
    }
}

/// Parses a hexadecimal number such as `0x1f` or `1f`.
pub(in super::super) fn hexadecimal(text: &str) -> Option<i64> {
    let text = text.trim();
    let digits = text.strip_prefix("0x").unwrap_or(text);
    u64::from_str_radix(digits, 16).ok().map(u64::cast_signed)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn said(word: &'static str, text: &str) -> Said {
        Said(BTreeMap::from([(word, Answer::of(text.to_owned()))]))
    }

    #[test]
    fn recognizes_not_serving_and_not_whitelisted_responses() {
        let unserved = said(
            "srvr",
            "This ZooKeeper instance is not currently serving requests\nno majority\n",
        );
        assert_eq!(unserved.serves(), Err(Some("no majority")));
        let refused = said(
            "mntr",
            "mntr is not executed because it is not in the whitelist.\n",
        );
        assert!(refused.is_refused("mntr") && refused.serves().is_ok());
    }

    #[test]
    fn the_not_serving_reason_is_taken_from_any_response() {
        let excuse = "This ZooKeeper instance is not currently serving requests\n";
        let mut said = said("conf", excuse);
        assert_eq!(said.serves(), Err(None));
        let with_reason = Answer::of(format!("{excuse}the disk is full\n"));
        said.0.insert("srvr", with_reason);
        said.0.insert("stat", Answer::of(excuse.to_owned()));
        assert_eq!(said.serves(), Err(Some("the disk is full")));
    }

    #[test]
    fn parses_version_and_commit() {
        #[rustfmt::skip]
        let cases = [
            ("3.9.5-quorate-0.1.0", "quorate 0.1.0", None),
            ("3.9.5-quorate-0.2.0-0123456789", "quorate 0.2.0", Some("0123456789")),
            ("3.9.5-quorate-0.2.0-0123456789-dirty", "quorate 0.2.0", Some("0123456789-dirty")),
            ("3.9.5-a1b2c3", "zookeeper 3.9.5", None),
        ];
        for (build, version, commit) in cases {
            let text = format!("Zookeeper version: {build}, built on 2026-12-22 06:09 UTC\n");
            let said = said("srvr", &text);
            assert_eq!(said.version().as_deref(), Some(version));
            assert_eq!(said.commit(), commit);
        }
    }

    #[test]
    fn parses_member_states_from_peer() {
        let said = said(
            "peer",
            "server_id\t2\nserver.1\tparticipant\tleads\t0x1f\nserver.3\tobserver\tsilent\t0x0\n",
        );
        assert_eq!(said.server_id(), Some(2));
        let states = said.states();
        assert_eq!((states[0].id, states[0].zxid), (1, 0x1f));
        let roles: Vec<_> = states.iter().map(|it| (it.role(), it.votes())).collect();
        assert_eq!(roles, [("leader", true), ("down", false)]);
    }

    #[test]
    fn parses_srvr_fields_by_name() {
        let said = said(
            "srvr",
            "Zookeeper version: 3.8.0-${mvngit.commit.id}, built on 2024-12-29 17:54 UTC\n\
             Latency min/avg/max: 0/0.25/7\nReceived: 1\nZxid: 0x10000001f\nMode: follower\nNode count: 5\n",
        );
        assert_eq!(said.version().as_deref(), Some("zookeeper 3.8.0"));
        assert_eq!(said.latency_ms(), Some([0.0, 0.25, 7.0]));
        assert_eq!(
            (said.zxid(), said.role()),
            (Some(0x1_0000_001f), Some("follower"))
        );
        assert_eq!(said.number("Node count"), Some(5));
    }
}
