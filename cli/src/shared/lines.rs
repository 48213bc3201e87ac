//! The tree export format: one JSON line per znode, in path order.
//!
//! The format is meant to be read by people and compared with `diff`. The first line identifies the
//! format and its version. Fields that have their usual value are omitted. A parent precedes its
//! children, and a znode's descendants precede its next sibling.

use std::fmt;
use std::io::{self, BufRead, Read, Write};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
pub(crate) use quorate_console::text::readable;
use quorate_protocol::types::InvalidAcl;
use quorate_protocol::{Acl, AclEntry, Id, Perms, SessionId, Zxid};
use quorate_state::{StateView, StoredZnode, ZnodeKind};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// The newest version that this program reads, and the one it writes.
const VERSION: u32 = 1;
/// The maximum line length: the largest request in base64, plus space for an ACL.
const LINE_BYTES_MAX: u64 = 2 << 30;
const LETTERS: [(char, Perms); 5] = [
    ('c', Perms::CREATE),
    ('d', Perms::DELETE),
    ('r', Perms::READ),
    ('w', Perms::WRITE),
    ('a', Perms::ADMIN),
];

/// The first line.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Header {
    pub(crate) quorate_tree: u32,
    /// The root of the exported subtree.
    pub(crate) path: String,
    /// The zxid of the last write.
    pub(crate) zxid: Hex,
    /// The path on the last line, by which a truncated file is recognized. Earlier releases neither write nor check it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    last: Option<String>,
}

/// One znode.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Line {
    pub(crate) path: String,
    /// The data, if it is text. If `base64` is absent too, the data is null.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    text: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    base64: Option<String>,
    /// Entries in `zkCli.sh` syntax, such as `world:anyone:cdrwa`.
    pub(crate) acl: Vec<String>,
    /// The session that owns an ephemeral znode.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) ephemeral_owner: Option<Hex>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    container: Option<bool>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    ttl_ms: Option<i64>,
    version: i32,
    /// Informational only: derived from `children_created` and the current children.
    #[serde(default)]
    cversion: i32,
    aversion: i32,
    /// The number of children ever created, which numbers sequential znodes.
    pub(crate) children_created: u64,
    ctime: i64,
    mtime: i64,
    czxid: Hex,
    mzxid: Hex,
    pzxid: Hex,
}

/// A zxid or session ID, written in hexadecimal as other tools show it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Hex(pub(crate) i64);

impl fmt::Display for Hex {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:#x}", self.0)
    }
}

impl Serialize for Hex {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for Hex {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = String::deserialize(deserializer)?;
        let digits = text.strip_prefix("0x");
        let number = digits.and_then(|digits| u64::from_str_radix(digits, 16).ok());
        let number =
            number.ok_or_else(|| serde::de::Error::custom("expected a number such as 0x1f"))?;
        Ok(Self(number.cast_signed()))
    }
}

/// 31 December 9999, the last day that RFC 3339 can name, in milliseconds.
pub(crate) const LAST_MS: i64 = 253_402_300_799_999;

/// Converts milliseconds since 1970 to a time, if it is in the range that can be formatted.
pub(crate) fn time(ms: i64) -> Option<SystemTime> {
    let ms = u64::try_from(ms).ok().filter(|_| ms <= LAST_MS)?;
    Some(UNIX_EPOCH + Duration::from_millis(ms))
}

/// Why an export cannot be read.
#[derive(Debug, thiserror::Error)]
pub(crate) enum LineError {
    #[error("{0}")]
    Io(#[from] io::Error),
    #[error("not a Quorate export: line 1 must begin with {{\"quorate_tree\":{VERSION}")]
    Foreign,
    #[error(
        "the export has format version {found}, but this release supports up to {VERSION}: use a newer release"
    )]
    NewerFormat { found: u32 },
    #[error("line {line}: {what}")]
    Bad { line: u64, what: String },
    #[error(
        "the export is truncated: it ends before {last}. Export it again; if you removed that line on purpose, remove \
         \"last\" from line 1"
    )]
    Truncated { last: String },
    #[error("invalid zxid: {zxid}")]
    Zxid { zxid: Zxid },
}

/// Writes the subtree at `top`. Returns the number of znodes.
pub(crate) fn write(
    state: &StateView,
    last: Zxid,
    top: &str,
    out: &mut dyn Write,
) -> io::Result<u64> {
    let mut last_path = String::new();
    state.for_each_znode_below(top, |path, _, _| {
        path.clone_into(&mut last_path);
        io::Result::Ok(())
    })?;
    let header = Header {
        quorate_tree: VERSION,
        path: top.to_owned(),
        zxid: Hex(last.0),
        last: Some(last_path),
    };
    let mut count = 0;
    let mut begun = false;
    state.for_each_znode_below(top, |path, znode, stat| {
        if !std::mem::replace(&mut begun, true) {
            serde_json::to_writer(&mut *out, &header)?;
            writeln!(out)?;
        }
        count += 1;
        serde_json::to_writer(&mut *out, &Line::of(state, path, znode, stat.cversion))?;
        writeln!(out)
    })?;
    Ok(count)
}

impl Line {
    fn of(state: &StateView, path: &str, znode: &StoredZnode<'_>, cversion: i32) -> Self {
        let text = znode.data.and_then(readable);
        let base64 = match text {
            Some(_) => None,
            None => znode.data.map(|data| STANDARD.encode(data)),
        };
        let (mut ephemeral_owner, mut container, mut ttl_ms) = (None, None, None);
        match znode.kind {
            ZnodeKind::Persistent => {}
            ZnodeKind::Ephemeral(owner) => ephemeral_owner = Some(Hex(owner.get())),
            ZnodeKind::Container => container = Some(true),
            ZnodeKind::Ttl(ttl) => ttl_ms = Some(ttl),
        }
        Self {
            path: path.to_owned(),
            text: text.map(str::to_owned),
            base64,
            acl: state.acl(znode.acl).iter().map(acl_text).collect(),
            ephemeral_owner,
            container,
            ttl_ms,
            version: znode.version,
            cversion,
            aversion: znode.aversion,
            children_created: znode.children_created,
            ctime: znode.ctime,
            mtime: znode.mtime,
            czxid: Hex(znode.czxid.0),
            mzxid: Hex(znode.mzxid.0),
            pzxid: Hex(znode.pzxid.0),
        }
    }

    /// Decodes the znode's data.
    pub(crate) fn data(&self) -> Result<Option<Vec<u8>>, String> {
        match (&self.text, &self.base64) {
            (Some(_), Some(_)) => Err("both text and base64 are set: keep only one".to_owned()),
            (Some(text), None) => Ok(Some(text.as_bytes().to_vec())),
            (None, Some(base64)) => match STANDARD.decode(base64) {
                Ok(data) => Ok(Some(data)),
                Err(error) => Err(format!("invalid base64: {error}")),
            },
            (None, None) => Ok(None),
        }
    }

    /// Parses the entries of an ACL, which must not be empty.
    pub(crate) fn parse_acls(entries: &[String]) -> Result<Vec<Acl>, String> {
        match entries.is_empty() {
            true => {
                Err("the ACL is empty: use world:anyone:cdrwa for unrestricted access".to_owned())
            }
            false => entries.iter().map(|text| parse_acl(text)).collect(),
        }
    }

    /// Returns whether the znode is persistent, ephemeral, a container or has a TTL.
    pub(crate) fn kind(&self) -> Result<ZnodeKind, String> {
        match (self.ephemeral_owner, self.container, self.ttl_ms) {
            (None, None | Some(false), None) => Ok(ZnodeKind::Persistent),
            (Some(owner), None | Some(false), None) => SessionId::new(owner.0)
                .map(ZnodeKind::Ephemeral)
                .ok_or_else(|| "0x0 is not a valid session ID".to_owned()),
            (None, Some(true), None) => Ok(ZnodeKind::Container),
            (None, None | Some(false), Some(ttl)) if ttl > 0 => Ok(ZnodeKind::Ttl(ttl)),
            _ => Err("more than one of ephemeral_owner, container and ttl_ms is set, or ttl_ms is not positive".to_owned()),
        }
    }

    /// Builds the stored znode from this line, its decoded `data` and its `acl` ID.
    pub(crate) fn stored<'a>(
        &self,
        data: Option<&'a [u8]>,
        acl: quorate_state::AclId,
        kind: ZnodeKind,
    ) -> StoredZnode<'a> {
        StoredZnode {
            data,
            acl,
            kind,
            czxid: Zxid(self.czxid.0),
            mzxid: Zxid(self.mzxid.0),
            ctime: self.ctime,
            mtime: self.mtime,
            version: self.version,
            aversion: self.aversion,
            children_created: self.children_created,
            pzxid: Zxid(self.pzxid.0),
        }
    }
}

/// Reads an export line by line.
pub(crate) struct Reader<R> {
    input: R,
    header: Header,
    /// The number of the line that was read last.
    number: u64,
    text: String,
}

impl<R: BufRead> Reader<R> {
    /// Reads and validates the header.
    pub(crate) fn new(input: R) -> Result<Self, LineError> {
        let header = Header {
            quorate_tree: 0,
            path: String::new(),
            zxid: Hex(0),
            last: None,
        };
        let mut reader = Self {
            input,
            header,
            number: 0,
            text: String::new(),
        };
        reader.read_line()?;
        reader.header = serde_json::from_str(&reader.text).map_err(|error| {
            match reader.text.contains("\"quorate_tree\"") {
                true => bad(1, error.to_string()),
                false => LineError::Foreign,
            }
        })?;
        match reader.header.quorate_tree {
            ..=VERSION => Ok(reader),
            found => Err(LineError::NewerFormat { found }),
        }
    }

    pub(crate) fn header(&self) -> &Header {
        &self.header
    }

    /// Returns the next znode and its line number.
    pub(crate) fn next(&mut self) -> Result<Option<(u64, Line)>, LineError> {
        loop {
            if !self.read_line()? {
                return self.truncation().map_or(Ok(None), Err);
            }
            if !self.text.trim().is_empty() {
                let line: Line = serde_json::from_str(&self.text).map_err(|error| {
                    let is_cut = error.is_eof() && !self.text.ends_with('\n');
                    self.truncation()
                        .filter(|_| is_cut)
                        .unwrap_or_else(|| bad(self.number, error.to_string()))
                })?;
                self.header.last.take_if(|last| *last == line.path);
                return Ok(Some((self.number, line)));
            }
        }
    }

    /// Reads the remaining lines, and fails only if the file is truncated.
    pub(crate) fn check_end(mut self) -> Result<(), LineError> {
        while self.header.last.is_some() {
            match self.next() {
                Ok(Some(_)) => {}
                Err(error @ LineError::Truncated { .. }) => return Err(error),
                _ => break,
            }
        }
        Ok(())
    }

    /// Returns the error to report if the input ends here.
    fn truncation(&self) -> Option<LineError> {
        let last = self.header.last.as_ref()?.escape_debug().to_string();
        Some(LineError::Truncated { last })
    }

    fn read_line(&mut self) -> Result<bool, LineError> {
        self.number += 1;
        self.text.clear();
        let mut input = Read::take(&mut self.input, LINE_BYTES_MAX);
        match input.read_line(&mut self.text) {
            Ok(read) if read as u64 == LINE_BYTES_MAX => {
                Err(bad(self.number, "the line is too long"))
            }
            Ok(read) => Ok(read > 0),
            Err(error) if error.kind() == io::ErrorKind::InvalidData => {
                Err(bad(self.number, "the line is not valid UTF-8"))
            }
            Err(error) => Err(error.into()),
        }
    }
}

pub(crate) fn bad(line: u64, what: impl Into<String>) -> LineError {
    LineError::Bad {
        line,
        what: what.into(),
    }
}

/// Formats an ACL entry, such as `world:anyone:cdrwa`.
pub(crate) fn acl_text(acl: &Acl) -> String {
    let known = LETTERS.iter().fold(0, |known, (_, perm)| known | perm.0);
    let Id { scheme, id } = acl.id();
    // Clients may send any permission bits, and the export must preserve them.
    if acl.perms.0 & !known != 0 || acl.perms.0 == 0 {
        return format!("{scheme}:{id}:{}", acl.perms.0);
    }
    let letters = LETTERS
        .iter()
        .filter(|(_, perm)| acl.perms.intersects(*perm));
    let letters: String = letters.map(|(letter, _)| letter).collect();
    format!("{scheme}:{id}:{letters}")
}

/// Like `acl_text`, for an entry in the wire format.
pub(crate) fn entry_text(entry: &AclEntry) -> String {
    let (scheme, id) = (entry.scheme.clone(), entry.id.clone());
    let id = Id::new(scheme.unwrap_or_default(), id.unwrap_or_default());
    acl_text(&Acl::accepted_elsewhere(entry.perms, id))
}

pub(crate) fn parse_acl(text: &str) -> Result<Acl, String> {
    let wrong = || {
        format!(
            "\"{}\" is not a valid ACL entry: expected SCHEME:ID:PERMISSIONS, such as world:anyone:cdrwa",
            text.escape_debug()
        )
    };
    let (scheme, rest) = text.split_once(':').ok_or_else(wrong)?;
    let (id, perms) = rest.rsplit_once(':').ok_or_else(wrong)?;
    let perms = match perms.parse() {
        Ok(number) => Perms(number),
        Err(_) => {
            let mut sum = Perms(0);
            for letter in perms.chars() {
                let found = LETTERS.iter().find(|(known, _)| *known == letter);
                sum = sum | found.ok_or_else(wrong)?.1;
            }
            sum
        }
    };
    match Acl::new(perms, scheme, id) {
        Ok(acl) => Ok(acl),
        // Another server may support this scheme and grant access with it.
        Err(InvalidAcl::UnknownScheme) => Ok(Acl::accepted_elsewhere(perms, Id::new(scheme, id))),
        Err(error) => Err(format!("\"{}\": {error}", text.escape_debug())),
    }
}
