//! Parses single values: numbers with bounds, paths, hosts and secrets.
//!
//! Errors quote the value, escaped and shortened, except for secrets.

use std::ops::RangeInclusive;

use super::error::{ConfigError, Note, Place, quotable};
use super::kind::{BYTES_MAX, Checked, I32_MAX, Value, idle};
use super::member::Role;
use super::properties::Entry;

/// A value and its origin, for errors about several values.
#[derive(Clone, Debug)]
pub(super) struct At<T> {
    pub(super) value: T,
    pub(super) place: Place,
}

/// Strips surrounding quotes, a trailing comment, and trailing `;` and `,` from a value.
pub(super) fn bare(text: &str) -> &str {
    for quote in ['"', '\''] {
        if let Some((inner, rest)) = text.strip_prefix(quote).and_then(|t| t.split_once(quote))
            && without_comment(rest).is_empty()
        {
            return inner.trim();
        }
    }
    without_comment(text)
}

fn without_comment(text: &str) -> &str {
    let comments = ["#", "//"].iter().flat_map(|sign| text.match_indices(sign));
    let begin = comments
        .filter(|(at, sign)| {
            let (before, after) = (&text[..*at], &text[at + sign.len()..]);
            // A name may end with the comment sign, and a path may begin with it.
            before.ends_with([' ', '\t']) && !after.trim().is_empty()
        })
        .map(|(at, _)| at)
        .min();
    text[..begin.unwrap_or(text.len())]
        .trim_end_matches(|c: char| c.is_whitespace() || matches!(c, ';' | ','))
}

/// Splits a comma-separated list, dropping empty items.
pub(super) fn list(text: &str) -> impl Iterator<Item = String> {
    let names = text.split(',').map(str::trim);
    names.filter(|name| !name.is_empty()).map(str::to_owned)
}

/// Parses a switch that ZooKeeper enables only for lower-case `true`, and whose effect must not
/// change in a migration.
pub(super) fn exact_switch(entry: &Entry) -> Checked {
    let is_on = entry.value == "true";
    let note = (!is_on && !entry.value.eq_ignore_ascii_case("false")).then(|| {
        let value = entry.quoted();
        Note::Advice(format!(
            "{value} counts as false, as in ZooKeeper: write true or false"
        ))
    });
    Ok((Value::Is(is_on), note))
}

impl Entry {
    /// Applies [`bare`] to the value. For values that would otherwise be invalid in ZooKeeper.
    pub(super) fn bare(&self) -> Self {
        Self {
            value: bare(&self.value).to_owned(),
            ..self.clone()
        }
    }

    pub(super) fn invalid(&self, reason: impl Into<String>) -> ConfigError {
        self.place.invalid(reason)
    }

    /// Returns the error for an unsupported feature. `what` must end in "is" or "are".
    pub(super) fn refused(&self, what: &'static str, remedy: &'static str) -> ConfigError {
        ConfigError::NotSupported {
            place: self.place.clone(),
            what,
            remedy,
        }
    }

    pub(super) fn quoted(&self) -> String {
        format!("\"{}\"", quotable(&self.value))
    }

    pub(super) fn integer(&self, range: RangeInclusive<i64>) -> Result<i64, ConfigError> {
        let number: Option<i64> = self.value.parse().ok();
        number
            .filter(|number| range.contains(number))
            .ok_or_else(|| {
                self.invalid(format!(
                    "{} is not a whole number from {} to {}{}",
                    self.quoted(),
                    range.start(),
                    range.end(),
                    self.in_full(&range)
                ))
            })
    }

    /// Suggests the full digits of a number like `6e+07`, which Helm writes for 60000000 without
    /// quotes. ZooKeeper rejects such numbers too.
    fn in_full(&self, range: &RangeInclusive<i64>) -> String {
        let number: Option<f64> = self.value.parse().ok();
        let whole = number.filter(|number| number.fract() == 0.0);
        let digits = whole.map(|number| format!("{number:.0}"));
        match digits.filter(|digits| digits.parse().is_ok_and(|n: i64| range.contains(&n))) {
            Some(digits) => format!(": write {digits}"),
            None => String::new(),
        }
    }

    pub(super) fn boolean(&self) -> Result<bool, ConfigError> {
        match self.value.to_ascii_lowercase().as_str() {
            "true" => Ok(true),
            "false" => Ok(false),
            _ => Err(self.invalid(format!("{} is neither true nor false", self.quoted()))),
        }
    }

    /// Parses an IP address or a host name, removing the brackets of an IPv6 address.
    pub(super) fn host(&self) -> Result<String, ConfigError> {
        let host = self.value.trim_matches(['[', ']']);
        if host.is_empty() || host.chars().any(|c| c.is_whitespace() || c.is_control()) {
            return Err(self.invalid(format!(
                "{} is neither an IP address nor a host name",
                self.quoted()
            )));
        }
        Ok(host.to_owned())
    }
}

/// Parses a session timeout in milliseconds; -1 means the default.
pub(super) fn session_timeout(entry: &Entry) -> Checked {
    let ms = match entry.value.as_str() {
        "-1" => -1,
        _ => entry.integer(1..=I32_MAX)?,
    };
    Ok((Value::Number(ms), None))
}

/// Parses hours, or a number with a unit as in ZooKeeper 3.10. Only whether it is zero matters.
pub(super) fn interval(entry: &Entry) -> Checked {
    let number = entry
        .value
        .trim_end_matches(|c: char| c.is_ascii_alphabetic());
    let unit = &entry.value[number.len()..];
    let known_unit = ["", "ms", "s", "m", "h", "d"].contains(&unit);
    let number = number.parse().ok().filter(|_| known_unit);
    let number = number
        .ok_or_else(|| entry.invalid(format!("{} is not a number of hours", entry.quoted())))?;
    Ok((Value::Number(number), None))
}

/// The range of `jute.maxbuffer`. The minimum fits a connect request and a short path; with less,
/// no client could connect. Several requests of the maximum size must fit in memory.
const FRAME_BYTES: RangeInclusive<i64> = 1 << 10..=1 << 30;

/// Parses `jute.maxbuffer`, which ZooKeeper's documentation writes in hexadecimal: 0xfffff.
pub(super) fn frame_bytes(entry: &Entry) -> Checked {
    let mut entry = entry.clone();
    let hexadecimal = entry.value.strip_prefix("0x");
    if let Some(digits) = hexadecimal.or_else(|| entry.value.strip_prefix("0X")) {
        let number = i64::from_str_radix(digits, 16).map_err(|_| {
            entry.invalid(format!("{} is not a hexadecimal number", entry.quoted()))
        })?;
        entry.value = number.to_string();
    }
    let bytes = entry.integer(FRAME_BYTES)?;
    Ok((Value::Number(bytes), None))
}

/// In ZooKeeper `skipACL=true` does not skip ACLs, so only yes and no are accepted.
pub(super) fn yes_or_no(entry: &Entry) -> Checked {
    match entry.value.as_str() {
        "yes" => Ok((Value::Is(true), None)),
        "no" => Ok((Value::Is(false), None)),
        _ => Err(entry.invalid(format!("{} is neither yes nor no", entry.quoted()))),
    }
}

/// Parses a client port. In a file, 0 is rejected: ZooKeeper reads it as "not set", and no client
/// would be served. As a flag or variable, 0 selects any free port, for tests.
pub(super) fn client_port(entry: &Entry) -> Checked {
    let lowest = match entry.place {
        Place::Setting { .. } => 0,
        _ => 1,
    };
    let port = entry.integer(lowest..=i64::from(u16::MAX))?;
    Ok((Value::Number(port), None))
}

/// Validates the superuser's digest. No message contains the value.
pub(super) fn super_digest(entry: &Entry) -> Checked {
    let parts = entry.value.split_once(':');
    let well_formed = parts.is_some_and(|(user, digest)| !user.is_empty() && !digest.is_empty());
    if !well_formed || entry.value.chars().any(char::is_whitespace) {
        return Err(entry.invalid(
            "expected user:base64(sha1(user:password)); ZooKeeper's DigestAuthenticationProvider prints it \
             (the value is not shown here)",
        ));
    }
    Ok((Value::Text(entry.value.clone()), None))
}

/// The range of log segment sizes. With smaller segments, allocation would dominate the work.
const SEGMENT_BYTES: RangeInclusive<i64> = 1 << 20..=4 << 30;

const SEGMENTS: &str = "the log segment size in bytes is limited to between 1 MiB and 4 GiB";

pub(super) fn segment_bytes(entry: &Entry) -> Checked {
    Ok(within(
        entry.integer(0..=BYTES_MAX)?,
        SEGMENT_BYTES,
        SEGMENTS,
    ))
}

pub(super) fn segment_kib(entry: &Entry) -> Checked {
    let bytes = entry.integer(0..=I32_MAX)? * 1024;
    Ok(within(bytes, SEGMENT_BYTES, SEGMENTS))
}

pub(super) fn kib(entry: &Entry) -> Checked {
    let kib = entry.integer(-BYTES_MAX..=BYTES_MAX)?;
    Ok((Value::Number(kib * 1024), None))
}

/// Clamps `asked` to `range`, and returns a note if that changed the value.
pub(super) fn within(
    asked: i64,
    range: RangeInclusive<i64>,
    why: &'static str,
) -> (Value, Option<Note>) {
    let number = asked.clamp(*range.start(), *range.end());
    let to = number.unsigned_abs();
    let note = (number != asked).then_some(Note::Adjusted { to, why });
    (Value::Number(number), note)
}

/// The highest server id. 255 in the top byte of an owner id marks a TTL node.
pub(super) const SERVER_ID_MAX: u8 = 254;

pub(super) fn server_id(entry: &Entry) -> Checked {
    let id = parse_server_id(entry, &entry.value)?;
    Ok((Value::Number(id.into()), None))
}

/// Parses a server id from `text`, which is part of `entry`.
pub(super) fn parse_server_id(entry: &Entry, text: &str) -> Result<u8, ConfigError> {
    let id = text.trim().parse().ok().filter(|id| *id <= SERVER_ID_MAX);
    id.ok_or_else(|| entry.invalid("a server id must be a number from 0 to 254"))
}

pub(super) fn role(entry: &Entry) -> Checked {
    match Role::parse(&entry.value) {
        Some(_) => Ok((Value::Text(entry.value.clone()), None)),
        None => Err(entry.invalid("expected participant or observer")),
    }
}

/// Parses `forceSync`. ZooKeeper reads anything except "no" as yes, but an operator who writes
/// "false" means no.
pub(super) fn force_sync(entry: &Entry) -> Checked {
    match entry.value.to_ascii_lowercase().as_str() {
        "yes" | "true" => Ok((Value::Is(true), None)),
        "no" | "false" => Err(ConfigError::UnsafeSync {
            place: entry.place.clone(),
        }),
        _ => Err(entry.invalid("expected yes (no is rejected)")),
    }
}

pub(super) const NO_GROUPS: &str =
    "hierarchical quorums are not supported: a quorum is a simple majority of the voting servers";

pub(super) fn group(entry: &Entry) -> Checked {
    let mut ids = entry.value.split(':');
    match ids.all(|id| id.trim().parse::<u8>().is_ok()) {
        true => idle(NO_GROUPS),
        false => Err(entry.invalid("expected server ids separated by colons: 1:2:3")),
    }
}

pub(super) fn weight(entry: &Entry) -> Checked {
    entry.integer(0..=I32_MAX)?;
    idle(NO_GROUPS)
}
