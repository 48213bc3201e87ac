//! Which operations beyond ZooKeeper's this server offers, and the znodes by which ClickHouse finds that out.

use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering::Relaxed};

use quorate_protocol::multi::MultiResult;
use quorate_protocol::{Response, Stat};
use quorate_state::{OpError, Query, Reader, State};

use crate::config::Config;
use crate::system::log_limit::LogLimit;

/// The virtual znode that describes the ensemble to commands that restore or copy data.
const ENSEMBLE_PATH: &str = "/zookeeper/ensemble";

/// What it takes for a flag to be set.
#[derive(Clone, Copy)]
enum Needs {
    Nothing,
    /// All members have to be able to apply it.
    Writes,
    /// As `Writes`, and recursive deletes have no limit. With this flag, ClickHouse drops a queue table in one `multi`
    /// and has no fallback if that fails (`ObjectStorageQueueMetadata.cpp`). Without it, ClickHouse deletes in batches.
    UnlimitedDeletes,
    Ttl,
    /// It is not offered.
    More,
}

/// In the order of their bits, by the names of `ftfl`.
const FLAGS: [(&str, Needs); 16] = [
    ("filtered_list", Needs::Nothing),
    ("multi_read", Needs::Nothing),
    ("check_not_exists", Needs::Writes),
    ("create_if_not_exists", Needs::Writes),
    ("remove_recursive", Needs::UnlimitedDeletes),
    ("multi_watches", Needs::Nothing),
    ("check_stat", Needs::Writes),
    ("persistent_watches", Needs::Nothing),
    ("create_with_stats", Needs::Nothing),
    ("try_remove", Needs::Writes),
    ("list_with_stat_and_data", Needs::Nothing),
    ("get_children_recursive", Needs::Nothing),
    ("create_ttl", Needs::Ttl),
    ("create_container", Needs::Nothing),
    ("max_request_size", Needs::Nothing),
    ("list_with_options", Needs::More),
];

#[derive(Debug)]
pub(crate) struct Extensions {
    pub(super) history_bytes: usize,
    answer_bytes_max: usize,
    /// The largest response that the free memory allows.
    affordable_bytes: AtomicUsize,
    /// Of the lines about answers beyond those.
    too_large: LogLimit,
    frame_bytes_max: u32,
    has_ttl: bool,
    has_unlimited_deletes: bool,
    has_writes: AtomicBool,
    has_advances: AtomicBool,
    ensemble: u64,
    skips_acls: bool,
    /// How much data fits into memory, or `u64::MAX` if that is unknown.
    free_bytes: AtomicU64,
    enforces_quotas: AtomicBool,
}

/// No history, and no bound.
impl Default for Extensions {
    fn default() -> Self {
        Self {
            history_bytes: 0,
            answer_bytes_max: usize::MAX,
            affordable_bytes: usize::MAX.into(),
            too_large: LogLimit::default(),
            frame_bytes_max: u32::MAX,
            has_ttl: true,
            has_unlimited_deletes: true,
            has_writes: AtomicBool::new(false),
            has_advances: AtomicBool::new(false),
            ensemble: 0,
            skips_acls: false,
            free_bytes: u64::MAX.into(),
            enforces_quotas: AtomicBool::new(false),
        }
    }
}

impl Extensions {
    pub(crate) fn new(config: &Config, ensemble: u64) -> Self {
        let bytes = |bytes: u64| usize::try_from(bytes).unwrap_or(usize::MAX);
        Self {
            history_bytes: bytes(config.history_bytes),
            answer_bytes_max: bytes(config.answer_bytes_max),
            frame_bytes_max: config.frame_bytes_max,
            has_ttl: config.ttl_nodes_enabled,
            has_unlimited_deletes: config.recursive_delete_max >= i32::MAX.cast_unsigned(),
            ensemble,
            skips_acls: config.skip_acl,
            ..Self::default()
        }
    }

    /// The size of the largest list response, by the configuration and by the free memory.
    pub(super) fn answer_bytes_max(&self) -> usize {
        self.answer_bytes_max
            .min(self.affordable_bytes.load(Relaxed))
    }

    pub(crate) fn set_affordable_answer(&self, bytes: usize) {
        self.affordable_bytes.store(bytes, Relaxed);
    }

    pub(crate) fn set_free_bytes(&self, bytes: Option<u64>) {
        self.free_bytes.store(bytes.unwrap_or(u64::MAX), Relaxed);
    }

    pub(crate) fn set_enforces_quotas(&self, enforces: bool) {
        self.enforces_quotas.store(enforces, Relaxed);
    }

    /// Returns true if writes that raise a znode's [numbers](quorate_state::Numbers) may go into the log.
    pub(crate) fn has_advances(&self) -> bool {
        self.has_advances.load(Relaxed)
    }

    pub(crate) fn set_advances(&self, all_apply_them: bool) {
        self.has_advances.store(all_apply_them, Relaxed);
    }

    /// Whether [extended writes](quorate_state::Write::is_extended) may go into the log.
    pub(crate) fn has_writes(&self) -> bool {
        self.has_writes.load(Relaxed)
    }

    pub(crate) fn set_writes(&self, all_know_them: bool) {
        self.has_writes.store(all_know_them, Relaxed);
    }

    /// Each flag, and whether it is set.
    pub(crate) fn flags(&self) -> [(&'static str, bool); 16] {
        let has_writes = self.has_writes();
        FLAGS.map(|(name, needs)| match needs {
            Needs::Nothing => (name, true),
            Needs::Writes => (name, has_writes),
            Needs::UnlimitedDeletes => (name, has_writes && self.has_unlimited_deletes),
            Needs::Ttl => (name, self.has_ttl),
            Needs::More => (name, false),
        })
    }

    /// Answers a read within the bound.
    pub(super) fn read<'a>(
        &self,
        state: &'a State,
        query: &Query,
        reader: &Reader<'_>,
    ) -> Result<Response<'a>, OpError> {
        match (
            state.read_within(query, reader, self.answer_bytes_max()),
            query,
        ) {
            (Err(OpError::NoNode), Query::GetData { path }) => {
                let data = self.data_of(path).ok_or(OpError::NoNode)?;
                let stat = Stat {
                    data_length: i32::try_from(data.len()).unwrap_or(0),
                    ..Stat::default()
                };
                let data = Some(data.into());
                Ok(Response::Data { data, stat })
            }
            (Err(OpError::AnswerTooLarge), _) => {
                if let Some(left_out) = self.too_large.next() {
                    let path = match query {
                        Query::GetChildren { path } | Query::GetChildren2 { path } => Some(&**path),
                        Query::Extended(read) => Some(read.path()),
                        _ => None,
                    };
                    tracing::warn!(
                        session = %reader.session,
                        path,
                        bytes_max = self.answer_bytes_max(),
                        left_out,
                        "rejected a request whose response would be too large: list in pages, read less per \
                         request, or raise quorate.answerBytesMax; if bytes_max is below that setting, add memory"
                    );
                }
                Err(OpError::AnswerTooLarge)
            }
            (answer, _) => answer,
        }
    }

    /// What `getData` is told of a path at which no znode stands. Nothing else sees these.
    fn data_of(&self, path: &str) -> Option<Vec<u8>> {
        if path == ENSEMBLE_PATH {
            let facts = serde_json::json!({
                "id": format!("{:016x}", self.ensemble),
                "request_bytes_max": self.frame_bytes_max,
                "skips_acls": self.skips_acls,
                "advances": self.has_advances(),
                "enforces_quotas": self.enforces_quotas.load(Relaxed),
                "free_bytes": Some(self.free_bytes.load(Relaxed)).filter(|it| *it < u64::MAX),
            });
            return Some(facts.to_string().into());
        }
        match path.strip_prefix("/keeper/")? {
            "feature_flags" => {
                let bits = self
                    .flags()
                    .into_iter()
                    .map(|(_, is_set)| u16::from(is_set));
                Some(bits.fold(0, |all, bit| all << 1 | bit).to_be_bytes().into())
            }
            "api_version" => Some(b"2".into()),
            "max_request_size" => {
                // With its length in front, and within what ClickHouse takes.
                let bytes = self.frame_bytes_max.saturating_add(4);
                Some(
                    bytes
                        .clamp(1024, i32::MAX.cast_unsigned())
                        .to_string()
                        .into(),
                )
            }
            _ => None,
        }
    }
}

pub(super) fn asks_for_flags(query: &Query) -> bool {
    matches!(query, Query::GetData { path } if path.starts_with("/keeper/"))
}

/// Of a part of a multiRead that has failed, ClickHouse takes only Keeper's form, and Java only ZooKeeper's.
pub(super) fn as_keeper_answers(query: &Query, answer: &mut Response<'_>) {
    if let (Query::MultiRead(ops), Response::Multi(results)) = (query, answer) {
        for (op, result) in ops.iter().zip(results) {
            if let MultiResult::Error(Some(error)) = *result {
                *result = MultiResult::Refused(op.op(), error);
            }
        }
    }
}
