//! Authorization of privileged requests on the admin port.
//!
//! As in ZooKeeper, a request sends credentials in the header
//! `Authorization: digest user:password`, and needs every permission on `/`. Permissions granted to
//! everyone do not count, because any invented user name would then pass. Read access to the
//! server's files also grants full access: the data directory holds a key, regenerated at each
//! startup, for local commands such as `quorate drain`.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Write};
use std::net::{Ipv4Addr, SocketAddr};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use quorate_protocol::{Acl, Id, Perms};
use quorate_state::State;
use quorate_state::kv::Store;
use subtle::ConstantTimeEq as _;

use super::visitor::Visitor;
use crate::serving::node::Node;
use crate::system::random::{Randomness, SystemRandomness};

/// The file in the data directory that holds the admin port's address and the local key.
pub const ACCESS_FILE: &str = "admin-access";
/// The `Authorization` scheme for the local key.
pub const LOCAL_SCHEME: &str = "local";

const KEY_BYTES: usize = 32;
const SINGLE: [Perms; 5] = [
    Perms::READ,
    Perms::WRITE,
    Perms::CREATE,
    Perms::DELETE,
    Perms::ADMIN,
];

/// Why a request is rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum Refusal {
    #[error("Auth info is missing for the command")]
    Missing,
    #[error("Not authenticated")]
    NotAuthenticated,
    #[error("Not authorized")]
    NotAuthorized,
    #[error(
        "Not authorized: backups and the history contain etcd's data, and etcd authentication is enabled; log in as \
         the superuser, or run the command on the server with its configuration file"
    )]
    NotAuthorizedForKeys,
}

/// The local key of this process.
pub(super) struct LocalKey(String);

impl LocalKey {
    pub(super) fn new() -> Self {
        let mut bytes = [0; KEY_BYTES];
        SystemRandomness.fill(&mut bytes);
        Self(hex::encode(bytes))
    }

    pub(super) fn as_str(&self) -> &str {
        &self.0
    }

    /// Writes the address and the key to the data directory, readable only by the server's user.
    pub(super) fn write(&self, data_dir: &Path, address: SocketAddr) -> io::Result<()> {
        let path = data_dir.join(ACCESS_FILE);
        let unfinished = data_dir.join(format!("{ACCESS_FILE}.tmp"));
        match fs::remove_file(&unfinished) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ => {}
        }
        let mut options = OpenOptions::new();
        let mut file: File = options
            .write(true)
            .create_new(true)
            .mode(0o600)
            .open(&unfinished)?;
        writeln!(file, "{} {}", reachable(address), self.0)?;
        fs::rename(&unfinished, &path)
    }

    /// Returns true if this `Authorization` header value contains the key.
    pub(super) fn is_in(&self, header: &str) -> bool {
        header
            .split_once(' ')
            .is_some_and(|(scheme, shown)| scheme == LOCAL_SCHEME && self.is(shown))
    }

    fn is(&self, shown: &str) -> bool {
        is_same(self.0.as_bytes(), shown.as_bytes())
    }
}

/// Removes the key file. Call this while the server still owns the directory, because the next
/// server writes its own.
pub(super) fn remove(data_dir: &Path) {
    // The file does not exist if the admin port was never opened.
    let _ = fs::remove_file(data_dir.join(ACCESS_FILE));
}

/// The address at which a local client can reach a listener on `address`.
pub(super) fn reachable(address: SocketAddr) -> SocketAddr {
    match address.ip().is_unspecified() {
        // A wildcard IPv6 listener accepts IPv4 as well.
        true => (Ipv4Addr::LOCALHOST, address.port()).into(),
        false => address,
    }
}

/// Compares two secrets in constant time.
pub fn is_same(known: &[u8], shown: &[u8]) -> bool {
    known.ct_eq(shown).into()
}

/// Returns true if an administrator with these [identities](super::handle::AdminHandle::identities) may read etcd's data.
///
/// Any ZooKeeper client can add itself to an open ACL of `/`, so that ACL does not override etcd's authentication.
pub fn may_read_keys(identities: &[Id], store: &Store) -> bool {
    !store.auth().is_enabled() || identities.iter().any(Id::is_superuser)
}

/// The sender's identities, and whether the sender is an administrator.
pub(super) struct Verdict {
    /// Empty if authentication failed or the local key was used.
    pub(super) identities: Vec<Id>,
    pub(super) result: Result<(), Refusal>,
    /// Whether the outcome depends on a password that an attacker could guess.
    pub(super) is_guessable: bool,
}

impl Verdict {
    /// Returns the sender with the identities that it has proved, even if it is not an administrator.
    pub(super) fn visitor(&self, server: &Node, peer: SocketAddr) -> Visitor {
        let mut visitor = Visitor::at(peer.ip());
        match self.result {
            Ok(()) => visitor.identities.extend(self.authority()),
            Err(_) => visitor.identities.extend_from_slice(&self.identities),
        }
        visitor.may_read_keys = self.may_read_keys(server);
        visitor
    }

    /// Returns true if the request is authorized, and may also read the key-value store.
    fn may_read_keys(&self, server: &Node) -> bool {
        let may = |state: &State| {
            state
                .kv()
                .is_none_or(|store| may_read_keys(&self.authority(), store))
        };
        self.result.is_ok() && server.replica.inspect(may)
    }

    /// The identities that an authorized request acts with. The local key is the superuser's.
    pub(super) fn authority(&self) -> Vec<Id> {
        match self.identities.is_empty() {
            true => vec![Id::superuser()],
            false => self.identities.clone(),
        }
    }

    fn refused(refusal: Refusal) -> Self {
        Self {
            identities: Vec::new(),
            result: Err(refusal),
            is_guessable: refusal != Refusal::Missing,
        }
    }
}

/// Authenticates and authorizes a request by its `Authorization` header.
pub(super) fn authorize(
    server: &Node,
    key: &LocalKey,
    peer: SocketAddr,
    header: Option<&str>,
) -> Verdict {
    let Some(header) = header else {
        return Verdict::refused(Refusal::Missing);
    };
    let (scheme, shown) = header.split_once(' ').unwrap_or((header, ""));
    let identities = match scheme {
        LOCAL_SCHEME if key.is(shown) => {
            return Verdict {
                identities: Vec::new(),
                result: Ok(()),
                is_guessable: false,
            };
        }
        "digest" if !shown.is_empty() => {
            let proved = server
                .authentication
                .prove(Some(scheme), shown.as_bytes(), &[]);
            proved.map_or_else(|_| Vec::new(), |proved| proved.identities)
        }
        "ip" => vec![Id::ip(peer.ip())],
        _ => Vec::new(),
    };
    if identities.is_empty() {
        return Verdict::refused(Refusal::NotAuthenticated);
    }
    let root = server.replica.inspect(|state| state.node_acl("/"));
    let may =
        identities.iter().any(Id::is_superuser) || has_all(&root.unwrap_or_default(), &identities);
    Verdict {
        identities,
        result: may.then_some(()).ok_or(Refusal::NotAuthorized),
        is_guessable: true,
    }
}

/// Returns true if the ACL explicitly grants every permission to `identities`.
fn has_all(acl: &[Acl], identities: &[Id]) -> bool {
    let nobody: &[Id] = &[];
    let named = acl.iter().filter(|entry| !entry.grants(Perms::ALL, nobody));
    let named: Vec<&Acl> = named.collect();
    SINGLE
        .iter()
        .all(|perm| named.iter().any(|entry| entry.grants(*perm, identities)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn has_all_requires_every_permission_from_explicit_entries() {
        let user = |name: &str| Id::digest(format!("{name}:secret").as_bytes());
        let entry = |perms, name: &str| {
            let id = user(name);
            Acl::new(perms, &id.scheme, &id.id).unwrap()
        };
        let without_admin = Perms::READ | Perms::WRITE | Perms::CREATE | Perms::DELETE;
        let open = vec![Acl::world(Perms::ALL)];
        assert!(!has_all(&open, &[user("anybody")]));
        assert!(!has_all(&[], &[user("anybody")]));
        let acl = [
            Acl::world(Perms::ALL),
            entry(Perms::ALL, "root"),
            entry(without_admin, "half"),
        ];
        assert!(has_all(&acl, &[user("root")]));
        assert!(!has_all(&acl, &[user("half")]));
        let in_parts = [entry(without_admin, "half"), entry(Perms::ADMIN, "half")];
        assert!(has_all(&in_parts, &[user("half")]));
    }

    #[test]
    fn the_local_key_file_is_private_and_holds_the_address_and_key() {
        use std::os::unix::fs::PermissionsExt;
        let folder = tempfile::tempdir().unwrap();
        let key = LocalKey::new();
        let address = "0.0.0.0:8080".parse().unwrap();
        for _ in 0..2 {
            key.write(folder.path(), address).unwrap();
        }
        let path = folder.path().join(ACCESS_FILE);
        let mode = fs::metadata(&path).unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o600);
        let text = fs::read_to_string(path).unwrap();
        let (place, shown) = text.trim().split_once(' ').unwrap();
        assert_eq!(place, "127.0.0.1:8080");
        assert!(key.is(shown));
        assert!(!key.is(&shown[1..]) && !key.is("") && !LocalKey::new().is(shown));
    }
}
