//! Requests to the admin port, and the lock znodes that its reports are made from.

use quorate_protocol::{Stat, ZnodePath, Zxid};
use quorate_server::locks::{Contender, Lock, Record, is_companion};

/// See [`quorate_server::admin::fuzzing::query`].
pub fn admin_query(input: &[u8]) -> bool {
    str::from_utf8(input).is_ok_and(quorate_server::admin::fuzzing::query)
}

/// The znodes of a lock, as the server's lock index reads them. The first line is the lock's record, and each other line
/// has a path, a tab and the znode's data.
pub fn lock_znodes(input: &[u8]) -> bool {
    let stat = |number: u8| Stat {
        czxid: Zxid(number.into()),
        mzxid: Zxid(number.into()),
        version: i32::from(number % 2),
        ephemeral_owner: i64::from(number / 2) + 1,
        ..Stat::default()
    };
    let mut lines = input.split(|byte| *byte == b'\n');
    let record = Record::parse(lines.next().unwrap_or_default(), &stat(u8::MAX));
    let znodes = Vec::from_iter(lines.filter_map(znode));
    let exists = |path: &str| znodes.iter().any(|(other, _)| *other == path);
    let mut contenders = Vec::new();
    for (&(path, data), number) in znodes.iter().zip(1..u8::MAX) {
        if let Some((lock, contender)) = Contender::of_znode(path, (data, &stat(number)), exists) {
            assert!(path.starts_with(lock) && !is_companion(path), "{path}");
            contenders.push(contender);
        }
    }
    let count = contenders.len();
    let lock = Lock::new("/lock", record, contenders);
    assert!(lock.holders.len() + lock.waiting.len() <= count);
    assert!(!lock.has_conflict() || lock.holders.len() > 1);
    for contender in lock.holders.iter().chain(&lock.waiting) {
        let _ = (lock.rank(contender), lock.revocation(contender));
        let _ = lock.is_penalized(contender, 1_800_000_000_000);
    }
    count > 0
}

fn znode(line: &[u8]) -> Option<(&str, &[u8])> {
    let mut parts = line.splitn(2, |byte| *byte == b'\t');
    let path = str::from_utf8(parts.next()?).ok()?;
    ZnodePath::check(path).ok()?;
    Some((path, parts.next().unwrap_or_default()))
}
