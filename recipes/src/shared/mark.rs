//! The mark by which a handle determines whether its transaction was applied.
//!
//! The mark is an ephemeral child of the recipe's znode. Each of the handle's transactions writes
//! its number to the mark, so the last transaction was applied if and only if the mark holds that
//! number.

use quorate_client::operation::{Created, Sent};
use quorate_client::{
    AclEntry, Client, Error as ClientError, Reason, SessionId, Transaction, Zxid,
};
use tokio::runtime::Handle;

/// The prefix of a mark's name, followed by 32 hexadecimal digits.
const PREFIX: &str = "own-";

/// Returns true if `name` is the name of any handle's mark.
pub(crate) fn is_mark(name: &str) -> bool {
    name.strip_prefix(PREFIX).is_some_and(|digits| {
        digits.len() == 32 && digits.bytes().all(|digit| digit.is_ascii_hexdigit())
    })
}

/// The name of a new mark.
pub(crate) fn new_name(client: &Client) -> String {
    format!("{PREFIX}{:032x}", client.randomness().number())
}

/// A handle's mark. Deleted on drop, so that short-lived handles do not accumulate znodes in a long
/// session.
#[derive(Debug)]
pub(crate) struct Mark {
    client: Client,
    /// The runtime from which the last transaction was sent.
    runtime: Option<Handle>,
    pub(crate) path: String,
    /// Whether the mark is believed to exist. If this is wrong, the server rejects the next
    /// transaction.
    pub(crate) exists: bool,
    /// The czxid of the mark's parent while the mark exists; [`Zxid::ZERO`] if unknown.
    pub(crate) parent: Zxid,
    /// The number of the last transaction.
    write: u64,
    /// The session of the last transaction. The mark is deleted when that session ends.
    session: Option<SessionId>,
}

impl Mark {
    /// Chooses a mark name under `path`. No znode is created.
    pub(crate) fn new(client: &Client, path: &str) -> Self {
        Self {
            client: client.clone(),
            runtime: None,
            path: format!("{path}/{}", new_name(client)),
            exists: false,
            parent: Zxid::ZERO,
            write: 0,
            session: None,
        }
    }

    /// Begins a transaction, to be sent in this session.
    pub(crate) fn next(&mut self, session: Option<SessionId>) {
        self.write += 1;
        self.runtime = Handle::try_current().ok();
        self.exists &= self.session == session;
        self.session = session;
    }

    /// Adds the operation that writes the transaction's number to the mark. `is_fresh` means that
    /// the transaction also creates the parent.
    pub(crate) fn add_to(
        &self,
        steps: Transaction,
        is_fresh: bool,
        acl: &[AclEntry],
    ) -> Transaction {
        let write = self.write.to_string();
        if self.exists && !is_fresh {
            return steps.set(&self.path, write);
        }
        steps.create(&self.path, write).ephemeral().acl(acl)
    }

    /// Creates the mark outside a transaction. Call this only if the mark does not exist.
    pub(crate) fn make(&self, acl: &[AclEntry]) -> Sent<Created> {
        let create = self.client.create(&self.path, self.write.to_string());
        create.ephemeral().acl(acl).send()
    }

    /// Records that the mark exists under the znode whose czxid is `parent`.
    pub(crate) fn is_in(&mut self, parent: Zxid) {
        self.exists = true;
        self.parent = parent;
    }

    /// Updates `exists` after the server rejected the mark's operation. Returns true if a retry may
    /// succeed.
    pub(crate) fn learn(&mut self, error: &ClientError) -> bool {
        match error.reason() {
            // The mark was deleted with its session or its parent.
            Some(Reason::NoNode) if self.exists => self.exists = false,
            // A transaction whose response was lost created the mark.
            Some(Reason::NodeExists) if !self.exists => self.is_in(Zxid::ZERO),
            _ => return false,
        }
        true
    }

    /// Whether the last transaction was applied, from the mark's data.
    pub(crate) fn is_of_last_write(&self, data: &[u8]) -> bool {
        *data == *self.write.to_string().as_bytes()
    }
}

impl Drop for Mark {
    fn drop(&mut self) {
        // There is nothing to delete if nothing was sent or the mark's session has ended.
        let Some(runtime) = &self.runtime else {
            return;
        };
        if self.client.session() != self.session {
            return;
        }
        // The mark may be dropped outside the runtime. The delete is ordered after every
        // transaction that could create it.
        let _runtime = runtime.enter();
        drop(self.client.delete(&self.path).guaranteed().send());
    }
}
