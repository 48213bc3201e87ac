//! What a server's files hold, and how a new ensemble begins with it, in lines for people.

use std::fmt;
use std::io::{self, Write};
use std::os::unix::fs::MetadataExt as _;

use quorate_protocol::Zxid;
use quorate_protocol::internal::shell_word;
use quorate_server::repair::bootstrap::{End, Holdings};
use quorate_server::storage::Identity;

use super::files::Places;
use super::lines;
use super::users::name_of;

pub(crate) fn print(holdings: &Holdings, out: &mut dyn Write) -> io::Result<()> {
    say!(out: "{}: data of server {} of ensemble {:016x}", holdings.data_dir.display(), holdings.server,
        holdings.cluster);
    print_contents(holdings, out)
}

/// The same without whose they are.
pub(crate) fn print_contents(holdings: &Holdings, out: &mut dyn Write) -> io::Result<()> {
    let written = holdings
        .written_ms
        .map(|at| format!(", written {}", When(Some(at))));
    say!(out: "last zxid: {:#x}{}", holdings.zxid, written.unwrap_or_default());
    say!(out: "{} znodes ({} ephemeral), open sessions: {}", holdings.znodes, holdings.ephemerals,
        holdings.sessions);
    if let Some(store) = holdings.store {
        say!(out: "{} etcd keys at revision {}, leases: {}", store.keys, store.revision, store.leases);
    }
    say!(out: "ensemble members:");
    for member in &holdings.members {
        let role = if member.votes {
            "votes"
        } else {
            "does not vote"
        };
        let address = match member.address.as_str() {
            "" => "no address",
            address => address,
        };
        say!(out: "  server {}: {role}, {address}", member.server);
    }
    if holdings.uncertain_entries > 0 {
        say!(out: "the last {} entries may not have been committed; they are kept",
            holdings.uncertain_entries);
    }
    match &holdings.end {
        End::Whole => writeln!(out, "the log is intact"),
        End::CutOff { path, offset } => writeln!(
            out,
            "the log ends with an incomplete write at byte {offset} of {}, which was never acknowledged",
            path.display()
        ),
        End::Damaged {
            why,
            entries_left_out,
        } => writeln!(
            out,
            "DAMAGED: {why}\n\
             the log is lost from that point on; {entries_left_out} later entries are readable but cannot be applied"
        ),
    }
}

pub(crate) fn print_begun(
    identity: Identity,
    first_zxid: Zxid,
    out: &mut dyn Write,
) -> io::Result<()> {
    writeln!(
        out,
        "server {} has the first data of the new ensemble {:016x}, which starts at zxid {:#x}",
        identity.server, identity.cluster, first_zxid.0
    )
}

/// What is left to do for whoever has made a new ensemble.
pub(crate) fn print_next(
    identity: Identity,
    places: &Places,
    out: &mut dyn Write,
) -> io::Result<()> {
    if places
        .server_id()
        .is_some_and(|id| u64::from(id) != identity.server)
    {
        let path = places.data.join("myid");
        say!(out: "next: write {} to {}", identity.server, path.display());
    }
    // The directories do not always show which user the server runs as.
    if rustix::process::geteuid().is_root() {
        for directory in std::collections::BTreeSet::from([&places.data, &places.log]) {
            if let Ok(lock) = directory.join("lock").metadata() {
                say!(out: "next: unless the server runs as {}, run `chown -R USER {}`", name_of(lock.uid()),
                    shell_word(directory.display()));
            }
        }
    }
    writeln!(
        out,
        "next: empty the other servers (after a restore, you can restore the same backup on them instead), and start all \
         servers, this one first, with their usual server.N lines; to verify the data first, or to run a copy of an ensemble \
         that is still running, start this server with only its own line"
    )
}

/// A time for people.
pub(crate) struct When(pub(crate) Option<i64>);

impl fmt::Display for When {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0.and_then(lines::time) {
            Some(at) => write!(f, "{}", humantime::format_rfc3339_seconds(at)),
            None => f.write_str("at an unknown time"),
        }
    }
}

pub(crate) fn parse_min_zxid(text: &str) -> Result<i64, &'static str> {
    let parsed = match text.strip_prefix("0x") {
        Some(digits) => i64::from_str_radix(digits, 16),
        None => text.parse(),
    };
    // Session IDs have room for 2^55, and later zxids must fit too.
    let valid = parsed.ok().filter(|it| (0..1 << 54).contains(it));
    valid.ok_or("expected a number below 2^54, in decimal or with 0x")
}

/// Reports what a restore or a recovery has done with the sessions and leases in `found`.
pub(crate) fn print_ended(
    found: &Holdings,
    has_revoked_leases: bool,
    out: &mut dyn Write,
) -> io::Result<()> {
    if found.sessions > 0 {
        say!(out: "these sessions were expired and their ephemeral znodes deleted");
    }
    if found.store.is_some_and(|store| store.leases > 0) {
        say!(out: "{}", match has_revoked_leases {
            true => "these leases were revoked and their keys deleted",
            false => "these leases cannot be renewed: each expires after its TTL, with its keys",
        });
    }
    Ok(())
}
