//! Serves the requests to a leader, and hands leadership over when the preferred candidate or one of a higher rank has
//! been campaigning for long enough.

use std::time::Duration;

use quorate_client::Reason;
use tokio::sync::watch;
use tokio::time::Instant;
use tracing::Instrument;

use crate::Error;
use crate::lock::election::term::Term;
use crate::lock::election::transfer::hand_over;
use crate::lock::layout::rank::Rank;
use crate::lock::layout::record::Record;
use crate::lock::layout::request;
use crate::lock::lease::handle::Transfer;
use crate::lock::rules::challengers::{Challengers, Verdict};
use crate::lock::wait_queue::succession::effective;
use crate::lock::wait_queue::view::Contender;
use crate::shared::directory::Kind;

/// The pause after a failure.
const PAUSE: Duration = Duration::from_secs(1);

/// The candidate to hand over to: its identity and, if it was chosen by rank, the name of its znode.
type Successor = (String, Option<String>);

/// Ends by itself when the term does.
pub(super) fn start(term: &Term, prefer_after: Duration, rank: Option<Rank>) {
    let term = term.clone();
    let process = term.client().process().clone();
    let serve = async move {
        let records = watch::Sender::new(None);
        let hand_over = async {
            loop {
                let wanted = tokio::select! {
                    asked = transfer_in_record(&term, records.subscribe()) => asked.map(|to| (to, None)),
                    asked = transfer_in_znode(&term) => asked.map(|to| (to, None)),
                    preferred = preferred(&term, prefer_after, rank, records.subscribe()) => preferred,
                };
                // This is never cancelled half-way, so that no candidate is asked in vain.
                let served = match wanted {
                    Ok((to, node)) => hand_over(term.line(), &term, &to, node.as_deref()).await,
                    Err(error) => Err(error),
                };
                if let Err(error) = served {
                    tracing::info!(path = term.path(), %error, "leadership transfer failed");
                    tokio::time::sleep(PAUSE).await;
                }
            }
        };
        let hand_over = async {
            tokio::select! {
                () = hand_over => {}
                _ = term.stopping() => {}
            }
        };
        // The watch of the record is kept until the release fires it, which saves a request to remove it.
        let both = async { tokio::join!(follow_record(&term, &records), hand_over) };
        term.gone().run_until_cancelled(both).await;
    };
    process.spawn_critical(serve.in_current_span());
}

/// Publishes each version of the record, and obeys a request to step down in it.
async fn follow_record(term: &Term, records: &watch::Sender<Option<Record>>) {
    while term.stop_reason().is_none() {
        let Ok(((data, _), changed)) = term.client().get(term.path()).watch().await else {
            tokio::time::sleep(PAUSE).await;
            continue;
        };
        let record = Record::parse(Kind::Election, &data);
        let request = record.request_to(term.name()).unwrap_or_default();
        if let Some(reason) = request::revoked(request.as_bytes()) {
            term.stop(reason);
        }
        records.send_replace(Some(record));
        changed.await.ok();
    }
}

/// Waits for a request to hand over in the record, removes it, and returns the candidate.
async fn transfer_in_record(
    term: &Term,
    mut records: watch::Receiver<Option<Record>>,
) -> Result<String, Error> {
    let target = |record: &Record| request::transferred(record.request_to(term.name())?.as_bytes());
    loop {
        let to = records.borrow_and_update().as_ref().and_then(target);
        if to.is_some() {
            let is_done = |record: &Record| target(record) != to;
            let remove = |record: &mut Record| {
                if !is_done(record) {
                    record.tenure_mut().request = None;
                }
            };
            term.line()
                .write_record(term.node(), is_done, remove)
                .await?;
            return Ok(to.unwrap_or_default());
        }
        records.changed().await.ok();
    }
}

/// Waits for a request to hand over from a client of release 0.2.0, and returns the candidate.
async fn transfer_in_znode(term: &Term) -> Result<String, Error> {
    // The task that watches the lease reads the znode.
    let mut transfers = term.transfers();
    loop {
        let transfer = transfers.borrow_and_update().clone();
        if let Some(Transfer { to, version }) = transfer {
            // The request is removed whatever comes of it, but not if another has replaced it.
            let set = term.client().set(term.node(), term.identity());
            match set.if_version(version).await {
                Ok(_) => return Ok(to),
                Err(error) if error.is(Reason::BadVersion) => {}
                Err(error) => return Err(error.into()),
            }
        }
        transfers.changed().await.ok();
    }
}

/// Waits until the preferred candidate, or else one that outranks the leader, has stood for `stable_for`.
async fn preferred(
    term: &Term,
    stable_for: Duration,
    rank: Option<Rank>,
    mut records: watch::Receiver<Option<Record>>,
) -> Result<Successor, Error> {
    let line = term.line();
    // The candidate's znode, and since when it is known.
    let mut stands: Option<(Contender, Instant)> = None;
    let mut challengers = Challengers::default();
    loop {
        // Only with a preferred candidate or a rank do changes of the line wake the leader.
        let may_yield = |record: &Record| {
            let preferred = record.preferred_holder.as_deref();
            preferred.map_or(rank.is_some(), |it| it != term.identity())
        };
        let record = records.borrow_and_update().clone();
        let Some(record) = record.filter(may_yield) else {
            records.changed().await.ok();
            continue;
        };
        let preferred = record.preferred_holder.as_ref();
        let ((mut names, _), line_changed) = line.client.children(&line.path).watch().await?;
        stands.take_if(|(known, _)| {
            Some(&known.identity) != preferred || !names.contains(&known.node)
        });
        if let Some(preferred) = preferred.filter(|_| stands.is_none()) {
            let since = Instant::now();
            let mut others = line.view().await?.into_iter();
            let found = others.find(|other| other.identity == *preferred);
            stands = found.map(|found| (found, since));
        }
        let now = line.client.clock().wall();
        let expiry = record
            .penalties
            .next_expiry(now)
            .map(|left| Instant::now() + left);
        if expiry.is_some() {
            // A candidate that was restarted before its failure was noticed has queued with its full rank.
            let is_clear = |it: &Contender| {
                Rank::of_name(&it.node)
                    .is_some_and(|rank| effective(rank, it, &record, now) == rank)
            };
            let clear = line.view().await?.into_iter().filter(is_clear);
            names = clear.map(|it| it.node).collect();
        }
        let until = match (&stands, rank) {
            (Some((found, since)), _) if *since + stable_for <= Instant::now() => {
                return Ok((found.identity.clone(), None));
            }
            (Some((_, since)), _) => Some(*since + stable_for),
            (None, Some(own)) => match challengers.judge(&names, own, stable_for, Instant::now()) {
                Verdict::Keep => None,
                Verdict::WaitUntil(until) => Some(until),
                Verdict::HandOver(node) => {
                    let (identity, _) = line.client.get(&line.child(&node)).await?;
                    return Ok((String::from_utf8_lossy(&identity).into_owned(), Some(node)));
                }
            },
            (None, None) => None,
        };
        let until = until.into_iter().chain(expiry).min();
        tokio::select! {
            () = tokio::time::sleep_until(until.unwrap_or_else(Instant::now)), if until.is_some() => {}
            _ = records.changed() => {}
            _ = line_changed => {}
        }
    }
}
