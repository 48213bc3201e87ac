//! Tracks the children of one znode.

use std::collections::{BTreeMap, BTreeSet};
use std::pin::Pin;

use quorate_protocol::{EventType, Zxid};

use crate::client::Client;
use crate::error::{Error, Reason};
use crate::tree::has_session;
use crate::watch::Watcher;

/// The children added to and removed from a znode since the previous update.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ChildrenChange {
    /// The names that were added, sorted.
    pub came: Vec<String>,
    /// The names that were removed, sorted.
    pub went: Vec<String>,
}

/// A cached list of a znode's children that reports each change.
///
/// To cache the children's data and descendants too, use [`Client::tree`]. A child that is deleted
/// and quickly recreated may appear unchanged.
///
/// ```no_run
/// # use quorate_client::{Client, Error};
/// # async fn example(client: &Client) -> Result<(), Error> {
/// let mut workers = client.follow_children("/workers").await?;
/// println!("at work: {:?}", workers.names());
/// while let Some(change) = workers.next().await {
///     let change = change?;
///     println!("came: {:?}, went: {:?}", change.came, change.went);
/// }
/// # Ok(())
/// # }
/// ```
#[derive(Debug)]
pub struct FollowedChildren {
    client: Client,
    path: String,
    names: BTreeSet<String>,
    /// Set for a znode with many children: only the changes after this point are read, instead of
    /// the whole list.
    since: Option<Since>,
    /// Fires when the names must be read again. `None` means that a read is due now.
    watcher: Option<Watcher>,
    /// The session of the last read has ended. The next read needs a new session, if there is one.
    is_lost: bool,
}

/// A position in the change history. The history omits events that the reader was not allowed to
/// see, so the position is valid only while the ACL is unchanged.
#[derive(Clone, Copy, Debug)]
struct Since {
    zxid: Zxid,
    /// `czxid` and `aversion` of the parent.
    acl: (Zxid, i32),
}

/// A request to start tracking a znode's children. See [`Client::follow_children`].
#[derive(Clone, Debug)]
#[must_use = "nothing is read before `.await`"]
pub struct FollowChildren {
    client: Client,
    path: String,
}

impl Client {
    /// Tracks the names of a znode's children. A znode that does not exist is treated as having
    /// none.
    ///
    /// # Errors
    ///
    /// [`Reason::NoAuth`]; connection and session errors.
    #[doc(alias = "PathChildrenCache")]
    #[doc(alias = "ChildrenWatch")]
    pub fn follow_children(&self, path: &str) -> FollowChildren {
        FollowChildren {
            client: self.clone(),
            path: path.to_owned(),
        }
    }
}

impl IntoFuture for FollowChildren {
    type Output = Result<FollowedChildren, Error>;
    type IntoFuture = Pin<Box<dyn Future<Output = Self::Output> + Send>>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(async move {
            let (names, watcher, since) = read(&self.client, &self.path).await?;
            Ok(FollowedChildren {
                since,
                client: self.client,
                path: self.path,
                names,
                watcher: Some(watcher),
                is_lost: false,
            })
        })
    }
}

impl FollowedChildren {
    /// The current names, as of the last [`FollowedChildren::next`].
    pub fn names(&self) -> &BTreeSet<String> {
        &self.names
    }

    /// Waits for the next change, or returns `None` when the session has ended. After a retryable
    /// error, call it again to re-read.
    ///
    /// Cancel safe.
    ///
    /// # Errors
    ///
    /// Same as [`Client::follow_children`].
    pub async fn next(&mut self) -> Option<Result<ChildrenChange, Error>> {
        loop {
            if let Some(watcher) = &mut self.watcher {
                self.is_lost = watcher.await.is_err();
                self.watcher = None;
            }
            if self.is_lost {
                if !has_session(&self.client).await {
                    return None;
                }
                self.is_lost = false;
            }
            match self.refresh().await {
                Ok(change) if change == ChildrenChange::default() => {}
                Ok(change) => return Some(Ok(change)),
                Err(error) => {
                    self.is_lost = error.needs_new_session();
                    return Some(Err(error));
                }
            }
        }
    }

    async fn refresh(&mut self) -> Result<ChildrenChange, Error> {
        if let Some(since) = self.since {
            match self.catch_up(since).await {
                Ok(None) | Err(Error::Refused { .. }) => {}
                Ok(Some(change)) => return Ok(change),
                Err(error) => return Err(error),
            }
        }
        let (names, watcher, since) = read(&self.client, &self.path).await?;
        let change = ChildrenChange {
            came: names.difference(&self.names).cloned().collect(),
            went: self.names.difference(&names).cloned().collect(),
        };
        (self.names, self.watcher, self.since) = (names, Some(watcher), since);
        Ok(change)
    }

    /// Reads only the added and removed children from the history. Returns `None` if the parent was
    /// recreated or its ACL has changed.
    async fn catch_up(&mut self, mut since: Since) -> Result<Option<ChildrenChange>, Error> {
        let watch = self.client.children_after(&self.path, "").limit(0).watch();
        let (page, watcher) = watch.await?;
        if (page.stat.czxid, page.stat.aversion) != since.acl {
            return Ok(None);
        }
        let (mut is_there, mut more) = (BTreeMap::new(), true);
        while more {
            let history = self.client.changes(&self.path, since.zxid).await?;
            (since.zxid, more) = (history.up_to, history.more);
            for (event, _) in history.changes {
                if let Some((_, name)) = event
                    .path
                    .rsplit_once('/')
                    .filter(|_| event.path != self.path)
                {
                    is_there.insert(name.to_owned(), event.kind == EventType::NodeCreated);
                }
            }
        }
        let mut change = ChildrenChange::default();
        for (name, is_there) in is_there {
            if is_there && self.names.insert(name.clone()) {
                change.came.push(name);
            } else if !is_there && self.names.remove(&name) {
                change.went.push(name);
            }
        }
        (self.watcher, self.since) = (Some(watcher), Some(since));
        Ok(Some(change))
    }
}

/// The names, a watch on them and, if there are many, the position from which to read changes.
type Read = (BTreeSet<String>, Watcher, Option<Since>);

async fn read(client: &Client, path: &str) -> Result<Read, Error> {
    loop {
        match list(client, path).await {
            Err(error) if error.is(Reason::NoNode) => {}
            listed => return listed,
        }
        if let (None, watcher) = client.exists(path).watch().await? {
            return Ok((BTreeSet::new(), watcher, None));
        }
    }
}

async fn list(client: &Client, path: &str) -> Result<Read, Error> {
    match client.children_after(path, "").watch().await {
        Ok((page, watcher)) if !page.more => Ok((page.names.into_iter().collect(), watcher, None)),
        // A change while the pages are being read fires the watch, and the next refresh applies it.
        Ok((page, watcher)) => {
            let since = Since {
                zxid: client.last_zxid(),
                acl: (page.stat.czxid, page.stat.aversion),
            };
            let names = client.children_in_pages(path).rest().await?;
            Ok((names.into_iter().collect(), watcher, Some(since)))
        }
        Err(error) if error.is(Reason::Unimplemented) => {
            let ((names, _), watcher) = client.children(path).watch().await?;
            Ok((names.into_iter().collect(), watcher, None))
        }
        Err(error) => Err(error),
    }
}
