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

/// One page of a znode's children.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Page {
    /// The children's names, sorted.
    pub names: Vec<String>,
    /// The parent's stat.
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

    /// Sets the maximum number of names in the page. Default: 1,000. A page is also limited to one
    /// megabyte.
    pub fn limit(mut self, names: usize) -> Self {
        self.limit = names;
        self
    }

    /// Also sets a one-shot watch on the whole child list, like
    /// [`Children::watch`](super::Children::watch).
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

/// The changes made after a given zxid. See [`Client::changes`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct History {
    /// The changes in commit order. A change includes the znode if that was
    /// [requested](Changes::with_data) and the znode has not changed again since.
    pub changes: Vec<(Event, Option<Node>)>,
    /// The zxid up to which `changes` is complete. Pass it as `since` in the next request.
    pub up_to: Zxid,
    /// True if the server has later changes that did not fit in this response.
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

    /// Includes changes to all descendants of the znode.
    pub fn recursive(mut self) -> Self {
        self.asked.recursive = true;
        self
    }

    /// Includes the data and stat with the last change of each znode.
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
