//! Indexes a history by connection, session and time.

use std::collections::BTreeMap;

use quorate_protocol::{AclEntry, Id};

use crate::history::{History, Moment, Operation, Request, SessionStep, WatchEvent};

/// Everything recorded on one connection.
#[derive(Debug, Default)]
pub(crate) struct Connection<'h> {
    pub(crate) client: u32,
    pub(crate) server: u64,
    pub(crate) session: i64,
    /// When the handshake was sent or, if none was recorded, the first request.
    pub(crate) from: Moment,
    /// When the client saw the connection end, if it did.
    pub(crate) to: Option<Moment>,
    /// The last-seen zxid sent in the handshake.
    pub(crate) seen: Option<i64>,
    /// Operations in send order, with their indexes in the history.
    pub(crate) operations: Vec<(usize, &'h Operation)>,
    /// Watch events in arrival order.
    pub(crate) events: Vec<&'h WatchEvent>,
    /// The authenticated identities, each with the sequence number of its auth request.
    proofs: Vec<(u32, &'h Id)>,
}

/// A message from the server.
#[derive(Clone, Copy)]
pub(crate) enum Arrival<'h> {
    Answer(usize, &'h Operation),
    Event(&'h WatchEvent),
}

pub(crate) struct Index<'h> {
    pub(crate) connections: BTreeMap<u32, Connection<'h>>,
    /// Numbers of the connections of each session, in the order of their handshakes.
    pub(crate) sessions: BTreeMap<i64, Vec<u32>>,
}

impl<'h> Index<'h> {
    pub(crate) fn of(history: &'h History) -> Self {
        let mut index = Self {
            connections: BTreeMap::new(),
            sessions: BTreeMap::new(),
        };
        for it in &history.sessions {
            let session = match it.step {
                SessionStep::Opened { .. } | SessionStep::Resumed { .. } => it.session,
                SessionStep::Refused { .. } | SessionStep::Unanswered { .. } => 0,
                _ => continue,
            };
            let place = (it.client, it.connection, it.server);
            let connection = index.connection(place, session, it.from);
            if let SessionStep::Resumed { seen, .. } = it.step {
                connection.seen = Some(seen);
            }
        }
        for (number, it) in history.operations.iter().enumerate() {
            let place = (it.client, it.connection, it.server);
            let connection = index.connection(place, it.session, it.invoked);
            connection.operations.push((number, it));
            if let (Request::Authenticate { identity }, true) = (&it.request, it.outcome.is_done())
            {
                connection.proofs.push((it.sequence, identity));
            }
        }
        for it in &history.events {
            let place = (it.client, it.connection, it.server);
            let connection = index.connection(place, it.session, it.at);
            connection.events.push(it);
        }
        for it in &history.sessions {
            if let SessionStep::Lost | SessionStep::Dropped = it.step
                && let Some(connection) = index.connections.get_mut(&it.connection)
            {
                connection.to = Some(it.at);
            }
        }
        for (number, connection) in &mut index.connections {
            connection.operations.sort_by_key(|(_, it)| it.sequence);
            connection.events.sort_by_key(|event| event.arrival);
            if connection.session != 0 {
                let numbers = index.sessions.entry(connection.session).or_default();
                numbers.push(*number);
            }
        }
        for numbers in index.sessions.values_mut() {
            numbers.sort_by_key(|number| (index.connections[number].from, *number));
        }
        index
    }

    /// Returns the connection with this number, adding it if needed, and moves its start back to
    /// `at` if that is earlier.
    fn connection(
        &mut self,
        (client, number, server): (u32, u32, u64),
        session: i64,
        at: Moment,
    ) -> &mut Connection<'h> {
        let connection = self.connections.entry(number).or_insert(Connection {
            client,
            server,
            session,
            from: at,
            ..Connection::default()
        });
        connection.from = connection.from.min(at);
        if connection.session == 0 {
            connection.session = session;
        }
        connection
    }

    /// The operations of a session in the order in which they were sent.
    pub(crate) fn operations_of(
        &self,
        session: i64,
    ) -> impl Iterator<Item = (usize, &'h Operation)> {
        let numbers = self.sessions.get(&session).into_iter().flatten();
        numbers.flat_map(|number| self.connections[number].operations.iter().copied())
    }

    /// Returns the identities that a connection had authenticated before sending an operation. Its
    /// IP address is not known here.
    pub(crate) fn identities_at(&self, operation: &Operation) -> Vec<Id> {
        let proofs = &self.connections[&operation.connection].proofs;
        let before = proofs
            .iter()
            .filter(|(sequence, _)| *sequence < operation.sequence);
        before.map(|(_, identity)| Id::clone(identity)).collect()
    }
}

impl<'h> Connection<'h> {
    /// Returns responses and events in arrival order, or nothing if that order was not recorded.
    pub(crate) fn arrivals(&self) -> Vec<Arrival<'h>> {
        let answers = self.operations.iter().copied();
        let answers = answers
            .filter(|(_, it)| it.outcome.zxid().is_some())
            .map(|(index, it)| (it.arrival, Arrival::Answer(index, it)));
        let events = self.events.iter();
        let events = events.map(|event| (event.arrival, Arrival::Event(event)));
        let mut arrivals: Vec<_> = answers.chain(events).collect();
        arrivals.sort_by_key(|(arrival, _)| *arrival);
        match arrivals.first() {
            Some((0, _)) => Vec::new(),
            _ => arrivals.into_iter().map(|(_, arrival)| arrival).collect(),
        }
    }
}

/// Returns true if a logged write matches a request. They may differ in whether the stat is
/// requested and whether the open ACL is explicit.
pub(crate) fn is_same_write(asked: &Request, logged: &Request) -> bool {
    fn plain(mut request: Request) -> Request {
        match &mut request {
            Request::Create { acl, with_stat, .. } => {
                acl.take_if(|acl| **acl == [AclEntry::open()]);
                *with_stat = false;
            }
            Request::Multi(parts) => *parts = parts.drain(..).map(plain).collect(),
            _ => {}
        }
        request
    }
    asked == logged || plain(asked.clone()) == plain(logged.clone())
}
