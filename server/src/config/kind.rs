//! The value types of configuration keys, and their validation.

use super::error::{ConfigError, Note};
use super::keys::Key;
use super::properties::Entry;
use super::value::within;

pub(super) const I32_MIN: i64 = i32::MIN as i64;
pub(super) const I32_MAX: i64 = i32::MAX as i64;
pub(super) const BYTES_MAX: i64 = 1 << 50;

/// The type of value that a key accepts.
pub(super) enum Kind {
    /// An integer in the inclusive range `(min, max)`.
    Number(i64, i64),
    /// `(min, max, floor, reason)`: like `Number`, but a value below the floor is raised to it with
    /// a warning, as in ZooKeeper.
    AtLeast(i64, i64, i64, &'static str),
    /// The only accepted word, and the error message for any other.
    Only(&'static str, &'static str),
    /// `true` or `false`.
    Switch,
    /// A boolean for which `true` has no effect.
    Idle,
    /// A boolean for which `true` is rejected. Holds the unsupported feature and the remedy.
    Off(&'static str, &'static str),
    /// Every value is rejected. Holds the unsupported feature and the remedy.
    Refused(&'static str, &'static str),
    Host,
    Text,
    /// Verbatim text, including quotes and comment characters.
    Password,
    Path,
    /// A path. An empty value is equivalent to an absent line.
    File,
    /// A member of the ensemble.
    Member,
    /// A value that the given function validates.
    Of(fn(&Entry) -> Checked),
    /// Any value is accepted, because the key has no effect.
    Ignored,
}

/// A validated value.
#[derive(Clone)]
pub(super) enum Value {
    Number(i64),
    Is(bool),
    Text(String),
}

impl Value {
    pub(super) fn number<T: TryFrom<i64>>(&self) -> Option<T> {
        match self {
            Self::Number(number) => T::try_from(*number).ok(),
            _ => None,
        }
    }

    pub(super) fn text(&self) -> Option<&str> {
        match self {
            Self::Text(text) => Some(text),
            _ => None,
        }
    }
}

/// The result of validation: a value and an optional warning.
pub(super) type Checked = Result<(Value, Option<Note>), ConfigError>;

/// Accepts a value with a warning that explains why it has no effect.
pub(super) fn idle(why: &'static str) -> Checked {
    Ok((Value::Is(true), Some(Note::NoEffect(why))))
}

impl Key {
    /// Whether quotes and comments are part of the value, or have rules of their own.
    pub(super) fn counts_as_written(&self) -> bool {
        matches!(self.kind, Kind::Password | Kind::Path | Kind::File)
    }

    pub(super) fn check(&self, entry: &Entry) -> Checked {
        let value = match self.kind {
            Kind::Number(min, max) => Value::Number(entry.integer(min..=max)?),
            Kind::AtLeast(min, max, least, why) => {
                return Ok(within(entry.integer(min..=max)?, least..=max, why));
            }
            Kind::Only(word, why) if entry.value != word => return Err(entry.invalid(why)),
            Kind::Switch => Value::Is(entry.boolean()?),
            Kind::Idle if entry.boolean()? => return idle(self.meaning),
            Kind::Off(what, remedy) if entry.boolean()? => return Err(entry.refused(what, remedy)),
            Kind::Refused(what, remedy) => return Err(entry.refused(what, remedy)),
            Kind::Idle | Kind::Off(..) => Value::Is(false),
            Kind::Host => Value::Text(entry.host()?),
            Kind::File if entry.value.is_empty() => Value::Text(String::new()),
            Kind::Path | Kind::File => return entry.path(),
            Kind::Text | Kind::Only(..) | Kind::Password | Kind::Member => {
                Value::Text(entry.value.clone())
            }
            Kind::Of(check) => return check(entry),
            Kind::Ignored => return idle(self.meaning),
        };
        Ok((value, None))
    }
}
