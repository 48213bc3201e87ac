//! Limits and usage as ZooKeeper writes them into znodes: `count=5,bytes=-1=;byteHardLimit=-1;countHardLimit=9`.

use std::fmt;

use crate::online::browse::parse_size;

/// No limit.
pub(super) const NONE: i64 = -1;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Limits {
    pub(super) count: i64,
    pub(super) bytes: i64,
    pub(super) hard_count: i64,
    pub(super) hard_bytes: i64,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            count: NONE,
            bytes: NONE,
            hard_count: NONE,
            hard_bytes: NONE,
        }
    }
}

impl Limits {
    /// What older and newer versions write. What is missing, or no number, is no limit.
    pub(super) fn parse(data: &[u8]) -> Self {
        let text = String::from_utf8_lossy(data);
        let mut limits = Self::default();
        for pair in text.split([',', ';']) {
            let mut parts = pair.split('=');
            let name = parts.next().unwrap_or_default();
            let number = parts.next().and_then(|number| number.trim().parse().ok());
            let field = match name {
                "count" => &mut limits.count,
                "bytes" => &mut limits.bytes,
                "countHardLimit" => &mut limits.hard_count,
                "byteHardLimit" => &mut limits.hard_bytes,
                _ => continue,
            };
            *field = number.unwrap_or(NONE);
        }
        limits
    }

    /// In the order of the options: count, bytes, and the hard ones.
    pub(super) fn with(mut self, changes: [Option<i64>; 4]) -> Self {
        let fields = [
            &mut self.count,
            &mut self.bytes,
            &mut self.hard_count,
            &mut self.hard_bytes,
        ];
        for (field, change) in fields.into_iter().zip(changes) {
            *field = change.unwrap_or(*field);
        }
        self
    }
}

/// The second `=` makes servers before 3.7 read the first two and no more.
impl fmt::Display for Limits {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "count={},bytes={}=;byteHardLimit={};countHardLimit={}",
            self.count, self.bytes, self.hard_bytes, self.hard_count
        )
    }
}

/// A limit on the command line.
pub(super) fn parse_limit(text: &str) -> Result<i64, String> {
    match text.parse() {
        Ok(number @ 0..) => Ok(number),
        Ok(NONE) => Ok(NONE),
        _ if text == "none" => Ok(NONE),
        // As people write bytes.
        _ => parse_size(text)
            .ok()
            .and_then(|bytes| i64::try_from(bytes).ok())
            .ok_or_else(|| "expected a number such as 512, 10k or 1M, or none".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_any_version_writes_is_read() {
        let limits = Limits {
            count: 5,
            bytes: 7,
            hard_count: 9,
            hard_bytes: 11,
        };
        assert_eq!(Limits::parse(limits.to_string().as_bytes()), limits);
        let old = Limits {
            count: 5,
            ..Limits::default()
        };
        assert_eq!(Limits::parse(b"count=5,bytes=-1"), old);
        assert_eq!(Limits::parse(b"count=5,bytes=-1="), old);
        assert_eq!(Limits::parse(b"\xff=;count=;;=x"), Limits::default());
    }
}
