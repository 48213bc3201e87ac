//! Faults that wait for a request to strike.

use std::collections::VecDeque;
use std::sync::Arc;

use parking_lot::Mutex;
use quorate_protocol::OpCode;
use tokio::sync::watch;

use crate::Error;
use crate::runtime::RuntimeHandle;

/// Selects the request that a fault applies to. A fault fires once, on the first matching request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Which {
    /// Any request except pings and the handshake.
    Any,
    /// Requests with this operation code. This is the only way to match a ping.
    Op(OpCode),
    /// Requests that change znodes: the create operations, `delete`, `setData`, `setACL` and
    /// `multi`.
    Write,
    /// The request that opens or resumes a session, the first on each connection.
    Handshake,
}

impl From<OpCode> for Which {
    fn from(op: OpCode) -> Self {
        Self::Op(op)
    }
}

/// A request, as far as faults are concerned.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Handshake,
    /// `None`: an operation that the protocol does not know.
    Request(Option<OpCode>),
}

impl Which {
    fn strikes(self, kind: Kind) -> bool {
        match (self, kind) {
            (Self::Handshake, kind) => kind == Kind::Handshake,
            (_, Kind::Handshake) => false,
            (Self::Any, Kind::Request(op)) => op != Some(OpCode::Ping),
            (Self::Op(meant), Kind::Request(op)) => op == Some(meant),
            (Self::Write, Kind::Request(op)) => op.is_some_and(is_write),
        }
    }
}

fn is_write(op: OpCode) -> bool {
    matches!(
        op,
        OpCode::Create
            | OpCode::Create2
            | OpCode::CreateContainer
            | OpCode::CreateTtl
            | OpCode::Delete
            | OpCode::SetData
            | OpCode::SetAcl
            | OpCode::Multi
    )
}

/// How [`Server::corrupt_reply`](crate::Server::corrupt_reply) corrupts a response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Corruption {
    /// The response has the xid of a request that was never sent.
    WrongXid,
    /// The frame is complete, but the response inside it is truncated.
    Truncated,
    /// The frame has an invalid length prefix.
    BadLength,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Action {
    /// Counts the request, and does nothing to it.
    Pass,
    /// Has the server answer another request in its place, and makes a refusal of the answer.
    Refuse,
    CutBefore,
    CutAfter,
    Withhold,
    Corrupt(Corruption),
}

/// A handle to an armed fault. The fault fires once, even if the handle is dropped.
#[derive(Debug)]
pub struct Fault {
    faults: Faults,
    which: Which,
    happened: watch::Receiver<bool>,
    runtime: RuntimeHandle,
}

impl Fault {
    /// Waits until the fault has fired. Call it to make sure that the test really exercised the
    /// fault.
    ///
    /// # Errors
    ///
    /// [`Error::Late`] if no matching request arrives in time.
    pub async fn happened(&self) -> Result<(), Error> {
        let mut happened = self.happened.clone();
        let what = format!("a fault to fire on {:?}", self.which);
        let struck = async move {
            // An end of the proxy is an end of the test.
            happened.wait_for(|happened| *happened).await.ok();
            Ok(())
        };
        self.runtime.run(what, struck).await
    }

    /// Returns true if the fault has fired.
    pub fn has_happened(&self) -> bool {
        *self.happened.borrow()
    }

    /// Cancels the fault. Returns `false` if it was no longer armed.
    pub fn disarm(self) -> bool {
        let is_this = |armed: &Armed| armed.told.subscribe().same_channel(&self.happened);
        self.faults.take_first(is_this).is_some()
    }
}

/// A fault on its way to strike.
#[derive(Debug)]
pub(super) struct Armed {
    which: Which,
    pub(super) action: Action,
    told: watch::Sender<bool>,
}

impl Armed {
    /// It has struck.
    pub(super) fn happened(&self) {
        self.told.send_replace(true);
    }
}

/// The faults of one server's proxy, in the order in which they were asked for. Clones are the same.
#[derive(Clone, Debug, Default)]
pub(super) struct Faults(Arc<Mutex<VecDeque<Armed>>>);

impl Faults {
    pub(super) fn arm(&self, which: Which, action: Action, runtime: RuntimeHandle) -> Fault {
        let (told, happened) = watch::channel(false);
        self.0.lock().push_back(Armed {
            which,
            action,
            told,
        });
        Fault {
            faults: self.clone(),
            which,
            happened,
            runtime,
        }
    }

    /// Takes the fault that is to strike this request.
    pub(super) fn take(&self, kind: Kind) -> Option<Armed> {
        self.take_first(|armed| armed.which.strikes(kind))
    }

    fn take_first(&self, is_it: impl Fn(&Armed) -> bool) -> Option<Armed> {
        let mut armed = self.0.lock();
        let at = armed.iter().position(is_it)?;
        armed.remove(at)
    }

    pub(super) fn clear(&self) {
        self.0.lock().clear();
    }
}
