//! Takes an undecided server into an ensemble: polls its peers, asks [`next_step`] what to do, and does it.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::time::Duration;

use quorate_protocol::Zxid;
use quorate_state::{Action, Command, Rules, State, kv};
use tokio::time::{Instant, sleep};

use crate::membership::bootstrap::contact::exchange::{Phase, Report};
use crate::membership::bootstrap::contact::explain::Situation;
use crate::membership::bootstrap::contact::formation::{
    draw_incarnation, incarnation_above, zxid_after,
};
use crate::membership::bootstrap::contact::survey::{Applicant, Round, Survey};
use crate::membership::bootstrap::contact::wait_log::WaitLog;
use crate::membership::bootstrap::rules::ballot::{
    Ballot, Observation, Obstacle, Peer, Record, Step, Undecided, next_step, turns_for_busy_peer,
};
use crate::membership::bootstrap::rules::origin::{Contents, Kind, Origin, Source};
use crate::membership::bootstrap::rules::startup::is_rolled_back;
use crate::membership::peer_admission::PeerAdmission;
use crate::membership::rules::voting::{self, Entry};
use crate::membership::server_lines::ServerLines;
use crate::raft::timings::{BALLOT_PAUSE, FORMATION_PAUSE, FOUNDING_TURN, QUIET_PERIOD};
use crate::raft::types::{Membership, PeerNode};
use crate::repair::bootstrap as files;
use crate::repair::bootstrap::ledger::{LedgerDir, Stored};
use crate::repair::bootstrap::source::contents_at;
use crate::server::random;
use crate::server::start::StartError;
use crate::storage::data_dir::Continued;
use crate::storage::snapshots::SnapshotFile;
use crate::storage::{Identity, StorageError};
use crate::system::clock::Clock;
use crate::system::random::Randomness;

/// Data that this server could found an ensemble with. Each entry point supplies one, or none for an empty ensemble.
#[derive(Debug)]
pub(crate) struct Seed {
    pub(crate) source: Source,
    pub(crate) state: State,
    /// Set for data that a command has already made a new history of: the ensemble id that the command has printed, and the
    /// ensembles that it replaces.
    pub(crate) prepared: Option<(u64, Continued)>,
}

/// What a data directory brings to a founding.
#[derive(Debug, Default)]
pub(crate) struct Local {
    pub(crate) seed: Option<Seed>,
    /// The identity of a directory that was initialised for an ensemble, and has received nothing from it.
    pub(crate) blank: Option<Identity>,
    /// See [`Undecided::joining`].
    pub(crate) joining: Option<u64>,
    /// See [`Undecided::provisional`].
    pub(crate) provisional: Option<u64>,
    /// Why the directory must not found an ensemble: it has migrated its source before, or has begun to join one.
    pub(crate) spent: Option<String>,
    /// If the spent source is ZooKeeper's: its data from this zxid on have continued from this server's former ensemble.
    pub(crate) rolled_back_from: Option<Zxid>,
}

/// The settings of a founding.
pub(crate) struct Terms<'a> {
    pub(crate) applicant: Applicant<'a>,
    pub(crate) admission: &'a PeerAdmission,
    pub(crate) clock: &'a dyn Clock,
    pub(crate) randomness: &'a dyn Randomness,
    /// Called in every round. Returns why this server may not bootstrap an empty ensemble.
    pub(crate) refusal: &'a (dyn Fn() -> Option<String> + Sync),
    /// Called in every round. See [`Undecided::is_declared_new`].
    pub(crate) is_declared_new: &'a (dyn Fn() -> bool + Sync),
    /// This server's node, if it is the only one.
    pub(crate) alone: Option<PeerNode>,
    /// Enable the etcd API in the first snapshot. Later that needs a confirmation from every member.
    pub(crate) opens_kv: bool,
    /// The id and first zxid of an ensemble that this server proposes, unless its source has its own.
    pub(crate) proposal: (u64, Zxid),
    pub(crate) incarnation: u64,
}

/// The data that a voter begins with.
#[derive(Debug)]
pub(crate) struct FirstData {
    pub(crate) identity: Identity,
    pub(crate) snapshot: SnapshotFile,
    pub(crate) origin: Option<Origin>,
    pub(crate) continued: Continued,
}

/// How a server enters its ensemble.
#[derive(Debug)]
pub(crate) enum Outcome {
    /// As a voter, with these data.
    Install(FirstData),
    /// As a learner, without data.
    Join {
        identity: Identity,
        /// It replaces an earlier directory of this server.
        is_listed: bool,
        origin: Option<Origin>,
        continued: Continued,
        /// See [`voting::may_vote_early`].
        joined_at: Option<(u64, u64)>,
    },
    /// With the ensemble that its directory was initialised for.
    Resume,
}

/// Runs the founding procedure until this server has an ensemble.
pub(crate) async fn found(
    terms: Terms<'_>,
    mut local: Local,
    dir: LedgerDir,
) -> Result<Outcome, StartError> {
    let mut stored = dir.load()?.unwrap_or_default();
    if stored.ledger.incarnation == 0 {
        stored.ledger.incarnation = terms.incarnation;
    }
    let record = stored.ledger.record();
    // The only voter has made the record from its own source, so that source has changed if the two differ.
    if let Some((record, seed)) = record.zip(local.seed.as_ref())
        && (seed.source.conflict_with(&record.origin).is_some()
            || record.voters.len() == 1 && seed.source.origin != record.origin)
    {
        dir.refuse_accepted()?;
    }
    let snapshot = record.map(|it| dir.snapshot(it.ensemble)).transpose()?;
    let zxid_min = local
        .seed
        .iter()
        .map(|it| it.state.last_zxid())
        .fold(terms.proposal.1, Zxid::max);
    if zxid_min > files::first_zxid(terms.clock.wall_ms()) {
        terms.admission.exchange().set_zxid_min(zxid_min.0);
    }
    let founder = Founder {
        source: local.seed.as_ref().map(|seed| seed.source),
        replaces: (local.seed.as_ref().and_then(|seed| seed.prepared))
            .map(|(_, it)| it)
            .unwrap_or_default(),
        seed: local.seed.take().filter(|_| snapshot.is_none()),
        terms,
        local,
        dir,
        stored,
        snapshot,
        is_rolled_back: false,
        checked: BTreeMap::new(),
        requested: None,
        log: WaitLog::new(),
    };
    founder.run().await
}

struct Founder<'a> {
    terms: Terms<'a>,
    local: Local,
    source: Option<Source>,
    /// The ensembles that the source replaces.
    replaces: Continued,
    /// Dropped when a record is accepted, because this server never creates one after that.
    seed: Option<Seed>,
    dir: LedgerDir,
    stored: Stored,
    /// That of the accepted record.
    snapshot: Option<SnapshotFile>,
    /// This server's former ensemble has ended with a rollback to ZooKeeper, so it is no reason to hold a new one back.
    is_rolled_back: bool,
    /// Whether the contents that peers have committed are in the history of `seed`.
    checked: BTreeMap<Contents, bool>,
    /// The incarnation of the last request to rejoin. A leader may serve a request long after this server has stopped waiting
    /// for it, so the server never takes a lower incarnation, which that request would supersede.
    requested: Option<u64>,
    log: WaitLog,
}

impl Founder<'_> {
    async fn run(mut self) -> Result<Outcome, StartError> {
        let applicant = self.terms.applicant;
        let voters = self.voters();
        let mut survey = Survey::default();
        // The last decision, and since when it has held.
        let mut pending: Option<(Step, Instant)> = None;
        let mut was_busy = false;
        // How long the last promise took to store.
        let mut store_time = Duration::ZERO;
        loop {
            let refusal = self.refusal();
            let own = self.publish(refusal.is_none());
            let callers = || self.terms.admission.callers(QUIET_PERIOD);
            let round = survey.poll(&applicant, &own, callers).await?;
            self.is_rolled_back |= self.shows_rollback(&round);
            let step = next_step(&Observation {
                server: applicant.server,
                voters: &voters,
                own: &own,
                peers: &round.peers,
                diverged: self.find_diverged(&round),
                is_held: round.hold.is_some(),
            });
            let mut reports = round.responses.values().flat_map(|it| &it.report);
            let is_busy = reports.any(|report| report.is_busy);
            let grace = match is_busy && matches!(step, Step::Promise { .. }) {
                true => turns_for_busy_peer(own.ledger.promised),
                false => 0,
            };
            pending.take_if(|(last, _)| *last != step || was_busy && !is_busy);
            was_busy = is_busy;
            let (_, since) = pending.get_or_insert_with(|| (step.clone(), Instant::now()));
            let waited = since.elapsed();
            // The owner of a ballot needs time to poll its peers and to store each step, or it would always be outbid.
            let turn = match own.ledger.promised.round {
                0 => FOUNDING_TURN,
                _ => FOUNDING_TURN + 2 * store_time + 4 * applicant.peers.longest_round_trip(),
            };
            let situation = Situation {
                applicant: &applicant,
                round: &round,
                source: self.source,
                replaces: self.replaces,
                refusal: refusal.as_deref(),
                ledger: self.dir.path(),
            };
            match step {
                Step::Wait(obstacle) => {
                    let reason = survey.zookeeper_running();
                    let reason = reason.unwrap_or_else(|| situation.explain(obstacle));
                    let is_conflict = matches!(obstacle, Obstacle::Conflict { .. });
                    self.log
                        .waits(&reason, situation.advice(obstacle), is_conflict);
                }
                Step::Promise { turns, .. } | Step::Create { turns, .. }
                    if turns > 0 && waited < turn * turns.saturating_add(grace) =>
                {
                    if !round.absent.is_empty() {
                        let absent: Vec<&str> = round.absent.values().map(String::as_str).collect();
                        let reason = format!(
                            "the missing servers may have data, so bootstrap is delayed by a few seconds: {}",
                            absent.join("; ")
                        );
                        self.log.waits(&reason, None, false);
                    } else if waited > FOUNDING_TURN * 3 {
                        let reason = "bootstrap is in progress: another server has newer data or is writing the first \
                                      snapshot; this server takes over if that takes too long";
                        self.log.waits(reason, None, false);
                    }
                }
                step => {
                    let (before, begun) = (self.stored.clone(), Instant::now());
                    let is_promise = matches!(step, Step::Promise { .. });
                    if let Some(outcome) = self.execute(step, &round).await? {
                        return Ok(outcome);
                    }
                    if is_promise {
                        store_time = begun.elapsed();
                    }
                    if self.stored != before {
                        continue;
                    }
                }
            }
            let is_voting = self.stored.ledger.promised.round > 0 && waited < FOUNDING_TURN;
            sleep(if is_voting {
                BALLOT_PAUSE
            } else {
                FORMATION_PAUSE
            })
            .await;
        }
    }

    fn voters(&self) -> BTreeSet<u64> {
        match self.terms.alone {
            Some(_) => BTreeSet::from([self.terms.applicant.server]),
            None => self.terms.applicant.lines.voters(),
        }
    }

    fn refusal(&self) -> Option<String> {
        let set_aside = self.stored.former_members.as_ref().map(|_| {
            format!(
                "this server has belonged to an ensemble, and can only rejoin it: start the other members; only if they are \
                 permanently lost, restore a backup, or delete {} to bootstrap a new ensemble",
                self.dir.path().display()
            )
        });
        let refusal = self.local.spent.clone().or(set_aside);
        // A provisional ensemble has consumed its marker.
        refusal.or_else(|| (self.terms.refusal)().filter(|_| self.local.provisional.is_none()))
    }

    fn publish(&self, has_permit: bool) -> Undecided {
        let own = Undecided {
            ledger: self.stored.ledger.clone(),
            source: self.source,
            has_permit,
            // A provisional ensemble has consumed its marker.
            is_declared_new: self.local.provisional.is_some() || (self.terms.is_declared_new)(),
            is_former_member: self.local.spent.is_some() && !self.is_rolled_back
                || self.stored.former_members.is_some(),
            provisional: self.local.provisional,
            joining: self.local.joining,
        };
        let admission = self.terms.admission;
        // Earlier releases cannot read the report, and must not take this server for an empty one.
        let is_prepared = self.source.is_some() && self.terms.applicant.migrated.is_none();
        admission.set_has_data(is_prepared || own.ledger.accepted.is_some());
        let exchange = admission.exchange();
        exchange.publish_undecided(&own, self.stored.continued, self.snapshot.clone());
        own
    }

    fn shows_rollback(&self, round: &Round) -> bool {
        let sources = round.responses.iter();
        let sources = sources.filter_map(|(&id, it)| Some((id, it.undecided()?.source?.origin)));
        let first = self.local.rolled_back_from;
        first.is_some_and(|it| is_rolled_back(&self.voters(), it.0.cast_unsigned(), sources))
    }

    /// Returns a peer whose committed keys differ from those that this server's source had at the same revision.
    fn find_diverged(&mut self, round: &Round) -> Option<u64> {
        let seed = self.seed.as_ref()?;
        let own = seed.source.origin;
        round.peers.iter().find_map(|(server, peer)| {
            let Peer::Undecided(peer) = peer else {
                return None;
            };
            let theirs = peer
                .source
                .filter(|it| it.origin.id == own.id && own.kind == Kind::Etcd)?;
            let (position, contents) = theirs.committed;
            // This server's entries after its own commit index may have failed.
            let is_comparable =
                theirs.origin.last <= own.last || position <= seed.source.committed.0;
            let is_contained = is_comparable.then(|| {
                *self.checked.entry(contents).or_insert_with(|| {
                    contents_at(&seed.state, contents.revision).is_none_or(|it| it == contents)
                })
            });
            (is_contained == Some(false)).then_some(*server)
        })
    }

    async fn execute(&mut self, step: Step, round: &Round) -> Result<Option<Outcome>, StartError> {
        match step {
            Step::Promise { ballot, .. } => {
                self.stored.ledger.promised = ballot;
                self.dir.store(&self.stored)?;
            }
            Step::Create {
                origin, founders, ..
            } => {
                self.terms.admission.exchange().set_busy(true);
                self.create(origin, founders, round)?;
                self.terms.admission.exchange().set_busy(false);
            }
            Step::Accept {
                from,
                ballot,
                record,
            } => {
                if self.stored.ledger.record() != Some(&record) {
                    let Some((report, snapshot)) = self.fetch(from, record.ensemble).await? else {
                        return Ok(None);
                    };
                    // A peer that has become a member meanwhile sends its newest snapshot.
                    self.stored.is_installing |=
                        snapshot.info().last.is_some_and(|last| last.index > 0);
                    self.snapshot = Some(self.dir.keep(record.ensemble, &snapshot)?);
                    self.stored.continued = report.continued;
                }
                self.accept(ballot, record)?;
            }
            Step::Install => {
                let chosen = self.stored.ledger.record().zip(self.snapshot.clone());
                return Ok(chosen.map(|(record, snapshot)| {
                    tracing::info!(
                        ensemble = %format_args!("{:016x}", record.ensemble),
                        origin = ?record.origin.kind,
                        "a quorum is available: bootstrapping the ensemble"
                    );
                    let origin = Some(record.origin);
                    self.install(record.ensemble, snapshot, origin, self.stored.continued)
                }));
            }
            Step::Adopt { from } => return self.adopt(from, round).await,
            Step::Resume => return Ok(Some(Outcome::Resume)),
            Step::Join { via } => return self.join(via, round).await,
            Step::Wait(_) => {}
        }
        Ok(None)
    }

    fn accept(&mut self, ballot: Ballot, record: Record) -> Result<(), StorageError> {
        self.seed = None;
        self.stored.ledger.promised = ballot;
        self.stored.ledger.accepted = Some((ballot, record));
        self.dir.store(&self.stored)
    }

    /// Writes the first snapshot of a new record, and accepts that record.
    fn create(
        &mut self,
        origin: Origin,
        founders: BTreeMap<u64, u64>,
        round: &Round,
    ) -> Result<(), StorageError> {
        let members = self.first_membership(round);
        let (mut ensemble, mut zxid) = self.terms.proposal;
        let reports = round.responses.values().flat_map(|it| &it.report);
        let peers_min = Zxid(reports.filter_map(|it| it.zxid_min).fold(0, i64::max));
        zxid = zxid.max(peers_min);
        let mut state = match self.seed.take() {
            None => files::first_state(zxid, &members),
            Some(Seed {
                state, prepared, ..
            }) => {
                match prepared {
                    // This is not the history that the command has prepared, so it gets an id of its own.
                    Some((_, continued)) if peers_min > state.last_zxid() => {
                        self.stored.continued = Continued {
                            since: zxid.0,
                            ..continued
                        };
                    }
                    Some(prepared) => {
                        (ensemble, self.stored.continued) = prepared;
                        zxid = state.last_zxid();
                    }
                    None => {
                        zxid = zxid.max(zxid_after(self.highest_epoch(round)));
                        self.stored.continued = Continued::of_zookeeper(zxid);
                    }
                }
                files::continue_state(state, zxid, &members)
            }
        };
        self.stored.continued.was_single = self.voters().len() == 1;
        if self.terms.alone.is_none() {
            self.add_first_commands(&mut state, &founders);
        }
        let staged = files::write_first_snapshot(&self.dir.staging(ensemble)?, state, members)?;
        self.snapshot = Some(self.dir.keep(ensemble, &staged)?);
        let record = Record {
            ensemble,
            origin,
            voters: self.voters(),
            founders,
        };
        self.accept(self.stored.ledger.promised, record)
    }

    /// The highest epoch that any of ZooKeeper's servers has known of. It is negative for etcd's data.
    fn highest_epoch(&self, round: &Round) -> i64 {
        let peers = round.responses.values().flat_map(|it| it.status.zookeeper);
        let epochs = peers.chain(self.terms.applicant.migrated);
        epochs.map(|it| it.accepted_epoch).fold(0, i64::max)
    }

    /// The intended members, each with the name that most of its peers use for it.
    fn first_membership(&self, round: &Round) -> Membership {
        let Applicant { server, lines, .. } = self.terms.applicant;
        let nodes = match &self.terms.alone {
            Some(node) => BTreeMap::from([(server, node.clone())]),
            None => {
                let files = round.responses.iter().filter_map(|(server, response)| {
                    let theirs = ServerLines::parse(response.status.lines.as_ref()?)?;
                    theirs.is_equivalent_to(lines).then_some((*server, theirs))
                });
                lines.with_common_names(&files.collect()).nodes()
            }
        };
        // It fails only for a voter without a node, and the voters are among these nodes.
        Membership::new(vec![self.voters()], nodes).unwrap_or_default()
    }

    /// Names the founders' directories, so that no other directory can vote for them even in the first election.
    fn add_first_commands(&self, state: &mut State, founders: &BTreeMap<u64, u64>) {
        let names = founders
            .iter()
            .map(|(&server, &incarnation)| Action::Admit {
                server,
                incarnation,
            });
        let open_kv = (self.terms.opens_kv && state.kv().is_none()).then(|| {
            let secret = kv::Secret::drawn(|bytes| self.terms.randomness.fill(bytes));
            Action::Kv(kv::Command::of_server(kv::Request::Open { secret }))
        });
        for action in names.chain(open_kv) {
            let command = Command {
                time_ms: 0,
                origin: quorate_state::Origin::default(),
                rules: Rules::default(),
                action,
            };
            state.apply(state.last_zxid(), command);
        }
    }

    /// Copies a peer's snapshot of `ensemble`. Returns `None` if the peer does not send it; only this disk's errors are fatal.
    async fn fetch(
        &mut self,
        from: u64,
        ensemble: u64,
    ) -> Result<Option<(Report, SnapshotFile)>, StorageError> {
        let (applicant, exchange) = (self.terms.applicant, self.terms.admission.exchange());
        let mut receiver = self.dir.staging(ensemble)?.receive()?;
        exchange.set_busy(true);
        let copy = async {
            let to = (from, applicant.status_request());
            let token = random(self.terms.randomness);
            let (report, mut download) =
                exchange.fetch(applicant.peers, to, ensemble, token).await?;
            let mut written = Ok(());
            while let (Ok(()), Some(bytes)) = (&written, download.next().await?) {
                written = receiver.write(&bytes);
            }
            io::Result::Ok((report, written.and_then(|()| receiver.finish())))
        };
        let copied = copy.await;
        exchange.set_busy(false);
        let error = match copied {
            Ok((report, Ok(snapshot))) => return Ok(Some((report, snapshot))),
            Ok((_, Err(damaged @ StorageError::Damaged { .. }))) => damaged.to_string(),
            Ok((_, Err(error))) => return Err(error),
            Err(error) => error.to_string(),
        };
        let reason = format!(
            "cannot copy the ensemble's data from server {from} ({error}), retrying: check that server {from} can reach this \
             server at the address in its server.{} line",
            applicant.server
        );
        self.log.waits(&reason, None, false);
        Ok(None)
    }

    fn install(
        &self,
        cluster: u64,
        snapshot: SnapshotFile,
        origin: Option<Origin>,
        continued: Continued,
    ) -> Outcome {
        self.warn_of_uncommitted(origin);
        let identity = Identity {
            cluster,
            server: self.terms.applicant.server,
            incarnation: self.stored.ledger.incarnation,
        };
        Outcome::Install(FirstData {
            identity,
            snapshot,
            origin,
            continued,
        })
    }

    async fn adopt(&mut self, from: u64, round: &Round) -> Result<Option<Outcome>, StartError> {
        let Some(Peer::Member(member)) = round.peers.get(&from) else {
            return Ok(None);
        };
        let Some((report, snapshot)) = self.fetch(from, member.ensemble).await? else {
            return Ok(None);
        };
        let Phase::Member { origin, .. } = report.phase else {
            return Ok(None);
        };
        tracing::info!(
            ensemble = %format_args!("{:016x}", member.ensemble),
            from,
            "joining the ensemble as one of its first voters"
        );
        self.stored.is_installing = true;
        self.dir.store(&self.stored)?;
        Ok(Some(self.install(
            member.ensemble,
            snapshot,
            origin,
            report.continued,
        )))
    }

    async fn join(&mut self, via: u64, round: &Round) -> Result<Option<Outcome>, StartError> {
        let Some(Peer::Member(member)) = round.peers.get(&via) else {
            return Ok(None);
        };
        let (applicant, cluster) = (self.terms.applicant, member.ensemble);
        let has_permit = (self.terms.refusal)().is_none();
        let members = || {
            round
                .responses
                .values()
                .filter(|it| it.status.cluster == cluster)
        };
        let known = members().filter_map(|it| it.status.known).max();
        // A sole voter that a peer contradicts may have been rolled back.
        let is_single = members().all(|it| it.status.voters.len() <= 1);
        let joined_at = members().find_map(|it| it.report.as_ref()?.sole_voter_at);
        let joined_at = joined_at.filter(|_| is_single);
        let is_voter = round.responses[&via]
            .status
            .voters
            .contains(&applicant.server);
        // A pending request would supersede the blank directory.
        let blank = self.local.blank;
        let blank = blank.filter(|it| it.cluster == cluster && self.requested.is_none());
        // Not the ledger's incarnation: if that is the known one, its directory has had entries that this one lacks.
        let draw = || draw_incarnation(self.terms.clock, self.terms.randomness);
        let mut incarnation = self.requested.unwrap_or_else(draw);
        let (identity, is_listed) =
            match voting::entry(known, is_voter, blank.map(|it| it.incarnation)) {
                Entry::Join => {
                    tracing::info!(
                        ensemble = %format_args!("{cluster:016x}"),
                        "joining the ensemble as soon as its membership includes this server"
                    );
                    let identity = Identity {
                        cluster,
                        server: applicant.server,
                        incarnation,
                    };
                    (blank.unwrap_or(identity), false)
                }
                Entry::Replace(known) => {
                    self.log.requests_to_rejoin(&applicant);
                    // The log may already name this process's own request.
                    if known >= incarnation && self.requested != Some(known) {
                        incarnation = incarnation_above(known, incarnation);
                    }
                    let requested = self.requested.insert(incarnation);
                    let answer = match applicant.rejoin(cluster, requested).await {
                        // This server's own ensemble may respond later.
                        Err(refusal) if member.is_elsewhere => Err(refusal.to_string()),
                        answer => answer?,
                    };
                    match answer {
                        Ok(identity) => (identity, true),
                        Err(reason) => {
                            self.log.warns(
                                &reason,
                                format_args!(
                                    "this server cannot rejoin the ensemble yet: {reason}"
                                ),
                            );
                            return Ok(None);
                        }
                    }
                }
            };
        // From here on, a restart must not look like a first start, unless the server has neither a seat nor a source to give up.
        if joined_at.is_none() || is_listed || self.source.is_some() {
            self.stored.former_members.get_or_insert_default();
            self.dir.store(&self.stored)?;
        }
        let origin = member.origin;
        self.warn_of_uncommitted(origin);
        let report = round.responses[&via].report.as_ref();
        let mut continued = report.map(|it| it.continued).unwrap_or_default();
        continued.was_single |= joined_at.is_some();
        // A later directory may take the seat while this one is away, so this one needs what that one would need.
        let joined_at = joined_at.filter(|_| has_permit);
        Ok(Some(Outcome::Join {
            identity,
            is_listed,
            origin,
            continued,
            joined_at,
        }))
    }

    /// The source's own election would have dropped these entries too, but an operator should know of them.
    fn warn_of_uncommitted(&self, origin: Option<Origin>) {
        let own = self.source.map(|source| source.origin);
        if let Some((own, origin)) = own.zip(origin)
            && own.kind == origin.kind
            && own.last > origin.last
        {
            tracing::warn!(
                own = ?own.last,
                ensemble = ?origin.last,
                "the migrated log on this server is longer than the one that the ensemble began with; the additional entries \
                 are not known to be committed and a majority lacked them, so they are left out; the original files are kept"
            );
        }
    }
}
