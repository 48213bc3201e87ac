//! JSON as ZooKeeper's admin server lays it out.
//!
//! Scripts look for `"error" : null` in one line, so blanks and line breaks are part of the interface, and so
//! is the order of the keys for whoever compares texts.

use std::fmt::{self, Display, Write as _};

/// A value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Json {
    /// A number, `true`, `false` or `null`, as it is written.
    Bare(String),
    Text(String),
    List(Vec<Json>),
    /// In this order.
    Object(Vec<(String, Json)>),
}

impl Json {
    pub(super) fn null() -> Self {
        Self::Bare("null".to_owned())
    }

    /// An object with these keys, in this order.
    pub(super) fn object<K: Into<String>>(entries: impl IntoIterator<Item = (K, Self)>) -> Self {
        let entries = entries.into_iter();
        Self::Object(entries.map(|(key, value)| (key.into(), value)).collect())
    }

    pub(super) fn list(values: impl IntoIterator<Item = impl Into<Self>>) -> Self {
        Self::List(values.into_iter().map(Into::into).collect())
    }

    /// What a figure in a text is: a number if it is written as one.
    pub(super) fn of_figure(text: &str) -> Self {
        let is_number = text.parse::<f64>().is_ok_and(f64::is_finite)
            && text.starts_with(|c: char| c.is_ascii_digit() || c == '-')
            && !text.ends_with('.');
        match is_number {
            true => Self::Bare(text.to_owned()),
            false => Self::Text(text.to_owned()),
        }
    }

    fn write(&self, out: &mut fmt::Formatter<'_>, depth: usize) -> fmt::Result {
        match self {
            Self::Bare(text) => out.write_str(text),
            Self::Text(text) => write_text(text, out),
            Self::List(values) => {
                out.write_char('[')?;
                for (at, value) in values.iter().enumerate() {
                    out.write_str(if at == 0 { " " } else { ", " })?;
                    value.write(out, depth)?;
                }
                out.write_str(" ]")
            }
            Self::Object(entries) if entries.is_empty() => out.write_str("{ }"),
            Self::Object(entries) => {
                out.write_char('{')?;
                for (at, (key, value)) in entries.iter().enumerate() {
                    out.write_str(if at == 0 { "\n" } else { ",\n" })?;
                    write!(out, "{:1$}", "", 2 * (depth + 1))?;
                    write_text(key, out)?;
                    out.write_str(" : ")?;
                    value.write(out, depth + 1)?;
                }
                write!(out, "\n{:1$}}}", "", 2 * depth)
            }
        }
    }
}

fn write_text(text: &str, out: &mut fmt::Formatter<'_>) -> fmt::Result {
    // A text always encodes.
    let encoded = serde_json::to_string(text).map_err(|_| fmt::Error)?;
    out.write_str(&crate::system::text::printable(&encoded))
}

impl Display for Json {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.write(out, 0)
    }
}

impl From<&str> for Json {
    fn from(text: &str) -> Self {
        Self::Text(text.to_owned())
    }
}

impl From<String> for Json {
    fn from(text: String) -> Self {
        Self::Text(text)
    }
}

impl From<serde_json::Value> for Json {
    fn from(value: serde_json::Value) -> Self {
        use serde_json::Value;
        match value {
            Value::String(text) => Self::Text(text),
            Value::Array(values) => Self::list(values),
            Value::Object(entries) => {
                Self::object(entries.into_iter().map(|(key, it)| (key, it.into())))
            }
            bare => Self::Bare(bare.to_string()),
        }
    }
}

macro_rules! bare {
    ($($type:ty),*) => {$(
        impl From<$type> for Json {
            fn from(value: $type) -> Self {
                Self::Bare(value.to_string())
            }
        }
    )*};
}

bare!(bool, i32, i64, u16, u32, u64, usize);

#[cfg(test)]
mod tests {
    use super::Json;

    #[test]
    fn the_layout_is_that_of_zookeepers_admin_server() {
        let inner = Json::object([("a", Json::from(1)), ("b", Json::object::<&str>([]))]);
        let value = Json::object([
            ("list", Json::List(vec![inner.clone(), inner])),
            ("empty", Json::List(Vec::new())),
            ("numbers", Json::list([1, 2])),
            ("command", Json::from("say \"x\"\n")),
            ("error", Json::null()),
        ]);
        let expected = r#"{
  "list" : [ {
    "a" : 1,
    "b" : { }
  }, {
    "a" : 1,
    "b" : { }
  } ],
  "empty" : [ ],
  "numbers" : [ 1, 2 ],
  "command" : "say \"x\"\n",
  "error" : null
}"#;
        assert_eq!(value.to_string(), expected);
        let read: serde_json::Value = serde_json::from_str(&value.to_string()).unwrap();
        assert_eq!(read["list"][1]["a"], 1);
    }

    #[test]
    fn figures_are_numbers_and_all_else_is_text() {
        for number in ["0", "-1", "1.4344", "0.0"] {
            assert_eq!(Json::of_figure(number), Json::Bare(number.to_owned()));
        }
        for text in ["leader", "3.9.5-x, built on y", "inf", "NaN", "", "-", "1."] {
            assert_eq!(Json::of_figure(text), Json::from(text));
        }
    }
}
