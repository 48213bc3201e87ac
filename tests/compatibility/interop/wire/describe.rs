//! From the bytes of a reply or an event to a line of the transcript.

use std::fmt::Write as _;

use quorate_tests::transcript::now_ms;

use super::connection::Connection;
use super::request::{Numbered, Shape};

/// Bytes being read. Running out of them gives `None`.
pub(crate) struct Reader<'a>(pub(crate) &'a [u8]);

impl<'a> Reader<'a> {
    fn take(&mut self, count: usize) -> Option<&'a [u8]> {
        let (head, tail) = self.0.split_at_checked(count)?;
        self.0 = tail;
        Some(head)
    }

    pub(crate) fn int(&mut self) -> Option<i32> {
        Some(i32::from_be_bytes(self.take(4)?.try_into().ok()?))
    }

    pub(crate) fn long(&mut self) -> Option<i64> {
        Some(i64::from_be_bytes(self.take(8)?.try_into().ok()?))
    }

    pub(crate) fn byte(&mut self) -> Option<u8> {
        Some(self.take(1)?[0])
    }

    /// `Some(None)` is ZooKeeper's null.
    pub(crate) fn buffer(&mut self) -> Option<Option<&'a [u8]>> {
        match self.int()? {
            -1 => Some(None),
            length => Some(Some(self.take(usize::try_from(length).ok()?)?)),
        }
    }

    fn text(&mut self) -> Option<String> {
        Some(self.buffer()?.map_or("null".to_owned(), |bytes| {
            String::from_utf8_lossy(bytes).escape_debug().to_string()
        }))
    }

    fn many<T>(&mut self, mut one: impl FnMut(&mut Self) -> Option<T>) -> Option<Vec<T>> {
        (0..self.int()?).map(|_| one(self)).collect()
    }

    /// A list of no promised order.
    fn sorted(&mut self, one: impl FnMut(&mut Self) -> Option<String>) -> Option<Vec<String>> {
        let mut list = self.many(one)?;
        list.sort();
        Some(list)
    }
}

pub(super) fn shown_if(shows: bool, text: &'static str) -> &'static str {
    if shows { text } else { "" }
}

impl Connection {
    pub(super) fn describe_event(&mut self, body: &[u8]) -> String {
        let mut reader = Reader(body);
        let mut describe = || {
            let (_, zxid, error) = (reader.int()?, reader.long()?, reader.int()?);
            let (kind, state, path) = (reader.int()?, reader.int()?, reader.text()?);
            let kind = match kind {
                1 => "created",
                2 => "deleted",
                3 => "data changed",
                4 => "children changed",
                _ => "unknown",
            };
            // Before 3.9 every event carries -1, since then the zxid of its transaction.
            let is_late = zxid > 0 && zxid < self.last_zxid;
            let backwards = shown_if(is_late, " zxid-goes-backwards");
            self.last_zxid = self.last_zxid.max(zxid);
            let is_usual = error == 0 && state == 3 && reader.0.is_empty();
            let odd = shown_if(!is_usual, " odd");
            Some(format!("event: {kind} {path}{backwards}{odd}"))
        };
        describe().unwrap_or_else(|| format!("event: too short: {body:02x?}"))
    }

    pub(super) fn describe_reply(&mut self, body: &[u8]) -> String {
        let mut reader = Reader(body);
        let (Some(xid), Some(zxid), Some(error)) = (reader.int(), reader.long(), reader.int())
        else {
            return format!("a reply too short for a header: {body:02x?}");
        };
        let Some((sent_as, request)) = self.pending.pop_front() else {
            return format!("a reply nobody waits for: xid {xid} error {error}");
        };
        let mut line = match error {
            0 => format!("{}: ok", request.name),
            _ => format!("{}: error {error}", request.name),
        };
        let expected_xid = if request.op == 11 { -2 } else { sent_as };
        if xid != expected_xid {
            let _ = write!(line, " xid={xid}-not-{expected_xid}");
        }
        line += &self.describe_zxid(request.numbered, zxid);
        if error == 0 {
            let described = self.describe_body(request.shape, &mut reader);
            line += &described.unwrap_or_else(|| format!(" too-short {body:02x?}"));
        }
        if !reader.0.is_empty() {
            let _ = write!(line, " and {} bytes more", reader.0.len());
        }
        line
    }

    /// What is wrong with the zxid of a reply.
    fn describe_zxid(&mut self, numbered: Numbered, zxid: i64) -> String {
        let (last, mut memory) = (self.last_zxid, self.memory.borrow_mut());
        let problem = match numbered {
            Numbered::Write => memory.name_write(zxid),
            Numbered::Read if zxid < last => {
                Some(format!(" zxid-goes-backwards({zxid} after {last})"))
            }
            Numbered::Other if zxid <= 0 => Some(format!(" zxid={zxid}")),
            Numbered::Read | Numbered::Other => None,
        };
        memory.last_write = memory.last_write.max(zxid);
        self.last_zxid = last.max(zxid);
        problem.unwrap_or_default()
    }

    fn describe_body(&self, shape: Shape, reader: &mut Reader<'_>) -> Option<String> {
        let entry = |reader: &mut Reader<'_>| {
            let (permissions, scheme, id) = (reader.int()?, reader.text()?, reader.text()?);
            Some(format!("{permissions}:{scheme}:{id}"))
        };
        let user = |reader: &mut Reader<'_>| Some(format!("{}:{}", reader.text()?, reader.text()?));
        Some(match shape {
            Shape::Nothing => String::new(),
            Shape::Path => format!(" {}", reader.text()?),
            Shape::PathStat => format!(" {} {}", reader.text()?, self.stat(reader)?),
            Shape::Stat => format!(" {}", self.stat(reader)?),
            Shape::DataStat => format!(" {} {}", data(reader)?, self.stat(reader)?),
            Shape::AclStat => format!(" {:?} {}", reader.many(entry)?, self.stat(reader)?),
            Shape::AclSetStat => format!(" {:?} {}", reader.sorted(entry)?, self.stat(reader)?),
            Shape::Names => format!(" {:?}", reader.sorted(Reader::text)?),
            Shape::NamesStat => {
                let names = reader.sorted(Reader::text)?;
                format!(" {names:?} {}", self.stat(reader)?)
            }
            Shape::Number => format!(" {}", reader.int()?),
            Shape::Results => self.results(reader)?,
            // 3.8 keeps them in a hash set.
            Shape::Users => format!(" {:?}", reader.sorted(user)?),
        })
    }

    fn results(&self, reader: &mut Reader<'_>) -> Option<String> {
        let mut line = String::new();
        loop {
            let (kind, done, error) = (reader.int()?, reader.byte()?, reader.int()?);
            if done != 0 {
                return Some(line + shown_if((kind, error) != (-1, -1), " odd end"));
            }
            let _ = write!(line, " | {kind}");
            let shape = match kind {
                1 => Shape::Path,
                15 => Shape::PathStat,
                2 | 13 => Shape::Nothing,
                5 => Shape::Stat,
                4 => Shape::DataStat,
                8 => Shape::Names,
                -1 => Shape::Number,
                _ => return Some(line + " unknown result"),
            };
            if error != 0 {
                let _ = write!(line, " error {error}");
            }
            line += &self.describe_body(shape, reader)?;
        }
    }

    fn stat(&self, reader: &mut Reader<'_>) -> Option<String> {
        let mut memory = self.memory.borrow_mut();
        let time = |ms: i64| match u64::try_from(ms) {
            Ok(0) => "0",
            Ok(ms) if ms.abs_diff(now_ms()) < 600_000 => "now",
            _ => "odd",
        };
        let (created, modified) = (memory.zxid(reader.long()?), memory.zxid(reader.long()?));
        let (ctime, mtime) = (time(reader.long()?), time(reader.long()?));
        let (version, cversion, aversion) = (reader.int()?, reader.int()?, reader.int()?);
        let owner = match reader.long()? {
            0 => String::new(),
            owner => format!(" owner={}", memory.session(owner)),
        };
        let (length, children) = (reader.int()?, reader.int()?);
        let children_changed = memory.zxid(reader.long()?);
        Some(format!(
            "[c={created} m={modified} p={children_changed} times={ctime}/{mtime} \
             v={version},{cversion},{aversion} length={length} children={children}{owner}]"
        ))
    }
}

fn data(reader: &mut Reader<'_>) -> Option<String> {
    Some(match reader.buffer()? {
        None => "null".to_owned(),
        Some(bytes) if bytes.len() > 64 => format!("{} bytes", bytes.len()),
        Some(bytes) => format!("{:?}", String::from_utf8_lossy(bytes)),
    })
}
