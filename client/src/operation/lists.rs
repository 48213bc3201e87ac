//! Reads that only Quorate answers: a page of children, and the changes since a zxid.

use quorate_protocol::extension::{self, ExtendedRead, GetChanges, GetChildrenAfter};
use quorate_protocol::{EventType, Request, Stat, Zxid};

use super::read::Watched;
use super::{Policy, Prepare, Prepared, Sent, absolute, decoded, operation, retried};
use crate::client::Client;
use crate::error::{Error, Reason, Target};
use crate::session::request_queue::Answer;
use crate::tree::Node;
use crate::watch::Event;

/// Names in a page, unless told otherwise.
const PAGE: usize = 1_000;

/// Some of a znode's children.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Page {
    /// Sorted.
    pub names: Vec<String>,
    /// The parent's.
    pub stat: Stat,
    /// Whether there are children after these.
    pub more: bool,
}

/// Reads a page of children. See [`Client::children_after`].
#[derive(Clone, Debug)]
#[must_use = "nothing is sent before `.send()` or `.await`"]
pub struct ChildrenAfter {
    pub(super) client: Client,
    path: String,
    after: String,
    limit: usize,
    pub(super) policy: Policy,
}

impl ChildrenAfter {
    pub(crate) fn new(client: &Client, path: &str, after: &str) -> Self {
        Self {
            client: client.clone(),
            path: path.to_owned(),
            after: after.to_owned(),
            limit: PAGE,
            policy: Policy::default(),
        }
    }

    /// At most so many names: 1,000 by default. A page also ends at a megabyte.
    pub fn limit(mut self, names: usize) -> Self {
        self.limit = names;
        self
    }

    /// Leaves a watch on all children, as [`Children::watch`](super::Children::watch) does.
    pub fn watch(self) -> Watched<Self> {
        Watched(self)
    }
}

impl Prepare for ChildrenAfter {
    type Output = Page;

    fn prepare(&self, client: &Client) -> Result<Prepared, Error> {
        let target = Target::read("children", &self.path);
        let page = GetChildrenAfter {
            path: absolute(client, &target, &self.path)?,
            after: self.after.clone(),
            limit: i32::try_from(self.limit).unwrap_or(i32::MAX),
            watch: false,
        };
        Ok(Prepared {
            request: Request::ExtendedRead(ExtendedRead::GetChildrenAfter(page)),
            target,
            interest: None,
        })
    }

    fn decode(answer: Answer, _: &Client) -> Result<Page, String> {
        let extension::Page { names, stat, more } = decoded(&answer)?;
        Ok(Page { names, stat, more })
    }
}

operation!(ChildrenAfter, Page);
retried!(ChildrenAfter);

/// What has happened after a write.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct History {
    /// In their order, each with its znode if that was [asked for](Changes::with_data) and is still as it left it.
    pub changes: Vec<(Event, Option<Node>)>,
    /// These are all up to this write: what to ask with next.
    pub up_to: Zxid,
    /// Whether the server has later writes, which were too many for one answer.
    pub more: bool,
}

/// Reads what has changed. See [`Client::changes`].
#[derive(Clone, Debug)]
#[must_use = "nothing is sent before `.send()` or `.await`"]
pub struct Changes {
    client: Client,
    asked: GetChanges,
    policy: Policy,
}

impl Changes {
    pub(crate) fn new(client: &Client, path: &str, since: Zxid) -> Self {
        Self {
            client: client.clone(),
            asked: GetChanges {
                path: path.to_owned(),
                since,
                recursive: false,
                with_data: false,
            },
            policy: Policy::default(),
        }
    }

    /// Of all that is below the znode, too.
    pub fn recursive(mut self) -> Self {
        self.asked.recursive = true;
        self
    }

    /// The last change of each znode comes with its data and stat.
    pub fn with_data(mut self) -> Self {
        self.asked.with_data = true;
        self
    }

    fn target(&self) -> Target {
        Target::read("changes of", &self.asked.path)
    }

    fn send_any(self) -> Sent<History> {
        let sent = super::send(&self, &self.client, self.policy);
        Sent::driven(async move {
            match sent.await? {
                (oldest, history) if oldest <= self.asked.since => Ok(history),
                _ => Err(Error::Refused {
                    target: self.target(),
                    reason: Reason::TooOld,
                    repeated: false,
                }),
            }
        })
    }
}

impl Prepare for Changes {
    /// With the oldest write that the server can begin after.
    type Output = (Zxid, History);

    fn prepare(&self, client: &Client) -> Result<Prepared, Error> {
        let target = self.target();
        let asked = GetChanges {
            path: absolute(client, &target, &self.asked.path)?,
            ..self.asked
        };
        Ok(Prepared {
            request: Request::ExtendedRead(ExtendedRead::GetChanges(asked)),
            target,
            interest: None,
        })
    }

    fn decode(answer: Answer, client: &Client) -> Result<Self::Output, String> {
        let answer: extension::Changes = decoded(&answer)?;
        let changes = answer.changes.into_iter().filter_map(|mut change| {
            let event = Event {
                // A later release may know other types.
                kind: EventType::from_code(change.event_type)?,
                path: client.chroot().seen(&change.path)?.to_owned(),
                zxid: Some(change.zxid),
            };
            let node = change.znode.pop().map(|(data, stat)| Node {
                data: data.unwrap_or_default(),
                stat,
            });
            Some((event, node))
        });
        let history = History {
            changes: changes.collect(),
            up_to: answer.up_to,
            more: answer.more,
        };
        Ok((answer.oldest, history))
    }
}

operation!(Changes, send_any, History);
retried!(Changes);
