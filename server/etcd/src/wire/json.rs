//! The gateway's JSON: bytes in base64, 64-bit numbers as strings, enums by name, and nothing for what is zero.

use base64::Engine as _;
use base64::prelude::{BASE64_STANDARD, BASE64_STANDARD_NO_PAD};
use bytes::Bytes;
use serde_json::{Map, Value};

/// A message, or one of its fields. `names` are those of an enum's values, by number.
pub trait Json: Sized {
    /// `None` for what is left out.
    fn to_json(&self, names: &[&str]) -> Option<Value>;

    /// # Errors
    ///
    /// What was expected instead.
    fn from_json(value: Value, names: &[&str]) -> Result<Self, String>;
}

pub(super) fn decode<M: Json>(bytes: &[u8]) -> Result<M, String> {
    let value =
        serde_json::from_slice(bytes).map_err(|error| format!("it is not valid JSON: {error}"))?;
    M::from_json(value, &[])
}

/// The fields of a request that have a value. `range_end` and `rangeEnd` are the same.
pub(super) struct Fields(Map<String, Value>);

impl Fields {
    pub(super) fn of(value: Value) -> Result<Self, String> {
        let Value::Object(fields) = value else {
            return Err("expected an object".to_owned());
        };
        let given = fields.into_iter().filter(|(_, value)| !value.is_null());
        Ok(Self(
            given.map(|(name, value)| (plain(&name), value)).collect(),
        ))
    }

    pub(super) fn take<T: Json + Default>(
        &mut self,
        name: &str,
        names: &[&str],
    ) -> Result<T, String> {
        let value = self.0.remove(&plain(name));
        let field = value.map_or_else(|| Ok(T::default()), |value| T::from_json(value, names));
        field.map_err(|why| format!("{name}: {why}"))
    }
}

fn plain(name: &str) -> String {
    name.replace('_', "").to_ascii_lowercase()
}

fn number<T: std::str::FromStr>(value: Value) -> Result<T, String> {
    let text = match value {
        Value::String(text) => text,
        other => other.to_string(),
    };
    // Languages without integers write 10 as `10.0`, and large numbers with an exponent.
    let whole = || text.parse::<f64>().ok()?.to_string().parse().ok();
    let is_real = text.contains(['.', 'e', 'E']);
    let number = if is_real { whole() } else { text.parse().ok() };
    number.ok_or_else(|| "expected an integer".to_owned())
}

impl Json for i64 {
    fn to_json(&self, _: &[&str]) -> Option<Value> {
        (*self != 0).then(|| self.to_string().into())
    }

    fn from_json(value: Value, _: &[&str]) -> Result<Self, String> {
        number(value)
    }
}

impl Json for u64 {
    fn to_json(&self, _: &[&str]) -> Option<Value> {
        (*self != 0).then(|| self.to_string().into())
    }

    fn from_json(value: Value, _: &[&str]) -> Result<Self, String> {
        number(value)
    }
}

impl Json for u32 {
    fn to_json(&self, _: &[&str]) -> Option<Value> {
        (*self != 0).then(|| (*self).into())
    }

    fn from_json(value: Value, _: &[&str]) -> Result<Self, String> {
        number(value)
    }
}

/// An enum.
impl Json for i32 {
    fn to_json(&self, names: &[&str]) -> Option<Value> {
        let name = usize::try_from(*self)
            .ok()
            .and_then(|index| names.get(index));
        (*self != 0).then(|| name.map_or_else(|| (*self).into(), |name| (*name).into()))
    }

    fn from_json(value: Value, names: &[&str]) -> Result<Self, String> {
        match (0..).zip(names).find(|(_, name)| value == ***name) {
            Some((number, _)) => Ok(number),
            None => number(value).map_err(|_| format!("expected one of {}", names.join(", "))),
        }
    }
}

impl Json for bool {
    fn to_json(&self, _: &[&str]) -> Option<Value> {
        self.then_some(Value::Bool(true))
    }

    fn from_json(value: Value, _: &[&str]) -> Result<Self, String> {
        let switch = value.as_bool();
        switch.ok_or_else(|| "expected true or false".to_owned())
    }
}

impl Json for String {
    fn to_json(&self, _: &[&str]) -> Option<Value> {
        (!self.is_empty()).then(|| self.as_str().into())
    }

    fn from_json(value: Value, _: &[&str]) -> Result<Self, String> {
        match value {
            Value::String(text) => Ok(text),
            _ => Err("expected a string".to_owned()),
        }
    }
}

impl Json for Bytes {
    fn to_json(&self, _: &[&str]) -> Option<Value> {
        (!self.is_empty()).then(|| BASE64_STANDARD.encode(self).into())
    }

    /// Either alphabet, padded or not, and in lines as the program `base64` writes them.
    fn from_json(value: Value, names: &[&str]) -> Result<Self, String> {
        let text = String::from_json(value, names)?;
        let letters = text.bytes().filter_map(|letter| match letter {
            b'=' | b'\r' | b'\n' => None,
            b'-' => Some(b'+'),
            b'_' => Some(b'/'),
            letter => Some(letter),
        });
        let bytes = BASE64_STANDARD_NO_PAD.decode(letters.collect::<Vec<u8>>());
        bytes
            .map(Self::from)
            .map_err(|_| "expected base64".to_owned())
    }
}

impl<T: Json> Json for Option<T> {
    fn to_json(&self, names: &[&str]) -> Option<Value> {
        self.as_ref()?.to_json(names)
    }

    fn from_json(value: Value, names: &[&str]) -> Result<Self, String> {
        T::from_json(value, names).map(Some)
    }
}

impl<T: Json> Json for Vec<T> {
    fn to_json(&self, names: &[&str]) -> Option<Value> {
        let zero = || names.first().copied().unwrap_or_default().into();
        let items = self
            .iter()
            .map(|item| item.to_json(names).unwrap_or_else(zero));
        (!self.is_empty()).then(|| items.collect())
    }

    fn from_json(value: Value, names: &[&str]) -> Result<Self, String> {
        let Value::Array(items) = value else {
            return Err("expected a list".to_owned());
        };
        items
            .into_iter()
            .map(|item| T::from_json(item, names))
            .collect()
    }
}
