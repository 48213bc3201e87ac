//! Lines become the first data of a new ensemble of one server.

use std::collections::HashMap;
use std::io::BufRead;
use std::path::Path;

use quorate_protocol::Zxid;
use quorate_server::repair::backup::begin_with;
use quorate_server::system::clock::SystemClock;
use quorate_server::system::random::SystemRandomness;
use quorate_state::{AclId, State, StateBuilder, StoredZnode, ZnodeKind};

use super::{Import, ImportError, missing_upto};
use crate::shared::files::Places;
use crate::shared::lines::{Line, LineError, Reader, bad};
use crate::shared::{holdings, progress};
use crate::{Exit, OrFail as _, print};

/// Session ids are made of zxids, of which they have room for 56 bits.
const ZXID_MAX: i64 = 1 << 55;
/// Made by the server itself.
const SYSTEM: &str = "/zookeeper";

pub(super) fn import(lines: Reader<impl BufRead>, given: &Import) -> Result<(), ImportError> {
    let dir = given.dir.as_deref().unwrap_or(Path::new(""));
    let places = Places::find(dir, given.log_dir.as_deref())?;
    let server = given.server_id.or(places.server_id()).unwrap_or(1);
    let (clock, randomness) = (SystemClock::new(), SystemRandomness);
    let terms = places.terms(&clock, &randomness, server);
    let ((identity, first_zxid), count, ephemerals) =
        places.fill("quorate import", |data_dir| {
            let (state, count, ephemerals) = read(lines)?;
            let begun = begin_with(state, data_dir, &terms).or_fail(Exit::DataDirectory)?;
            Ok::<_, ImportError>((begun, count, ephemerals))
        })?;
    print::out(|out| {
        say!(out: "{count} znodes");
        if ephemerals > 0 {
            say!(out: "{ephemerals} ephemeral znodes skipped: their sessions do not exist here");
        }
        holdings::print_begun(identity, first_zxid, out)?;
        holdings::print_next(identity, &places, out)
    })?;
    Ok(())
}

/// Returns the tree, the number of its znodes, and the number of skipped ephemerals.
fn read(mut lines: Reader<impl BufRead>) -> Result<(State, u64, u64), ImportError> {
    let mut tree = Tree::default();
    let top = lines.header().path.clone();
    let mut count = 0_u64;
    let mut ephemerals = 0_u64;
    let mut progress = progress::Line::new();
    while let Some((number, line)) = lines.next()? {
        if count + ephemerals == 0 {
            let parents = tree.add_parents(&missing_upto(&top, line.path == top));
            parents.map_err(|what| bad(1, what))?;
        }
        match tree.add(&line).map_err(|what| bad(number, what))? {
            true => count += 1,
            false => ephemerals += 1,
        }
        progress.show(|| format!("{count} znodes read"));
    }
    drop(progress);
    let last = Zxid(lines.header().zxid.0).max(tree.builder.newest());
    if !(0..ZXID_MAX).contains(&last.0) {
        return Err(LineError::Zxid { zxid: last }.into());
    }
    Ok((tree.builder.finish(last), count, ephemerals))
}

#[derive(Default)]
struct Tree {
    builder: StateBuilder,
    /// Most znodes share a few ACLs.
    acls: HashMap<Vec<String>, AclId>,
}

impl Tree {
    /// Those above the first znode of a part of a tree.
    fn add_parents(&mut self, top: &str) -> Result<(), String> {
        let open = vec!["world:anyone:cdrwa".to_owned()];
        let ends = top.match_indices('/').map(|(at, _)| at).skip(1);
        for end in ends {
            let path = &top[..end];
            if path != SYSTEM && !path.starts_with("/zookeeper/") {
                let acl = self.acl(&open)?;
                let empty = StoredZnode {
                    data: Some(b""),
                    acl,
                    kind: ZnodeKind::Persistent,
                    czxid: Zxid::ZERO,
                    mzxid: Zxid::ZERO,
                    ctime: 0,
                    mtime: 0,
                    version: 0,
                    aversion: 0,
                    children_created: 1,
                    pzxid: Zxid::ZERO,
                };
                let added = self.builder.add(path, &empty);
                added.map_err(|error| format!("{path}: {error}"))?;
            }
        }
        Ok(())
    }

    /// Returns whether it was taken.
    fn add(&mut self, line: &Line) -> Result<bool, String> {
        let kind = line.kind()?;
        if matches!(kind, ZnodeKind::Ephemeral(_)) {
            return Ok(false);
        }
        let acl = self.acl(&line.acl)?;
        let data = line.data()?;
        let stored = line.stored(data.as_deref(), acl, kind);
        match self.builder.add(&line.path, &stored) {
            Ok(()) => Ok(true),
            Err(error) => Err(format!("{}: {error}", line.path.escape_debug())),
        }
    }

    fn acl(&mut self, text: &[String]) -> Result<AclId, String> {
        if let Some(known) = self.acls.get(text) {
            return Ok(*known);
        }
        let id = self.builder.number_acl(Line::parse_acls(text)?);
        self.acls.insert(text.to_vec(), id);
        Ok(id)
    }
}
