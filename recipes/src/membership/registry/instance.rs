//! A service instance and its JSON encoding.
//!
//! The JSON matches Curator's `x-discovery` (`ServiceInstance`, `serviceType` `DYNAMIC`), so each
//! library finds the other's instances. Tags and metadata use separate keys, which Curator ignores.
//! The `payload` is null unless the user sets it, because a Curator reader fails for the whole
//! service if a payload is not of the class that it expects.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};

use crate::Error;
use crate::membership::group::check_name;
use crate::shared::sequence::parse_number;

/// One instance of a service.
///
/// ```
/// # use quorate_recipes::Instance;
/// let instance = Instance::new("billing", "billing-7")
///     .address("10.0.0.7")
///     .port(8080)
///     .tag("canary")
///     .metadata("weight", "3");
/// ```
#[doc(alias("ServiceInstance"))]
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Instance {
    /// The name of the service.
    pub name: String,
    /// The instance id, unique within the service. For Curator's `DYNAMIC_SEQUENTIAL` instances,
    /// which may share an id, it includes the sequence number that the server appended.
    pub id: String,
    /// The instance's host name or IP address.
    pub address: String,
    /// The instance's port.
    pub port: Option<u16>,
    /// The instance's TLS port.
    pub ssl_port: Option<u16>,
    /// Whether selectors may choose the instance. An operator can disable it without stopping it.
    pub enabled: bool,
    /// The registration time in Unix milliseconds, by the instance's own clock.
    pub registered_ms: u64,
    /// Tags for filtering instances.
    pub tags: BTreeSet<String>,
    /// Arbitrary key-value data for callers.
    pub metadata: BTreeMap<String, String>,
    /// All other JSON fields, preserved when the instance is written back.
    rest: serde_json::Map<String, Value>,
}

impl Instance {
    /// Creates an enabled instance of the service `name`.
    pub fn new(name: impl Into<String>, id: impl Into<String>) -> Self {
        Self {
            name: name.into(),
            id: id.into(),
            address: String::new(),
            port: None,
            ssl_port: None,
            enabled: true,
            registered_ms: 0,
            tags: BTreeSet::new(),
            metadata: BTreeMap::new(),
            rest: serde_json::Map::new(),
        }
    }

    /// Sets the host name or IP address.
    #[must_use]
    pub fn address(mut self, address: impl Into<String>) -> Self {
        self.address = address.into();
        self
    }

    /// Sets the port.
    #[must_use]
    pub fn port(mut self, port: u16) -> Self {
        self.port = Some(port);
        self
    }

    /// Sets the TLS port.
    #[must_use]
    pub fn ssl_port(mut self, port: u16) -> Self {
        self.ssl_port = Some(port);
        self
    }

    /// Adds a tag.
    #[must_use]
    pub fn tag(mut self, tag: impl Into<String>) -> Self {
        self.tags.insert(tag.into());
        self
    }

    /// Adds a metadata entry.
    #[must_use]
    pub fn metadata(mut self, key: impl Into<String>, value: impl Into<String>) -> Self {
        self.metadata.insert(key.into(), value.into());
        self
    }

    /// Sets whether selectors may choose the instance.
    #[must_use]
    pub fn enabled(mut self, enabled: bool) -> Self {
        self.enabled = enabled;
        self
    }

    /// Sets the payload for Curator readers. Default: null.
    ///
    /// The object needs an `@class` key naming the Java class that the readers expect. Without it
    /// they receive a `Map`, and a reader that expects another class fails to read the whole
    /// service.
    #[must_use]
    pub fn with_payload(mut self, payload: Value) -> Self {
        match payload {
            Value::Null => drop(self.rest.remove(PAYLOAD)),
            payload => drop(self.rest.insert(PAYLOAD.to_owned(), payload)),
        }
        self
    }

    /// The `payload` field, as another library or [`Instance::with_payload`] has set it.
    pub fn payload(&self) -> Option<&Value> {
        self.rest.get(PAYLOAD)
    }

    pub(super) fn check(&self) -> Result<(), Error> {
        check_name(&self.name, "a service name")?;
        check_name(&self.id, "an instance id")
    }

    pub(super) fn to_json(&self) -> Vec<u8> {
        let mut object = self.rest.clone();
        let mut set = |key: &str, value: Value| drop(object.insert(key.to_owned(), value));
        set("name", json!(self.name));
        set("id", json!(self.id));
        set("address", json!(self.address));
        set("port", json!(self.port));
        set("sslPort", json!(self.ssl_port));
        set("registrationTimeUTC", json!(self.registered_ms));
        set("serviceType", json!("DYNAMIC"));
        set("enabled", json!(self.enabled));
        // If the payload looks like the tags of earlier versions, write both keys even when empty,
        // so that it is not decoded as tags.
        let is_payload = object.get(PAYLOAD).and_then(Told::read).is_some();
        for (key, value, is_empty) in [
            (TAGS, json!(self.tags), self.tags.is_empty()),
            (METADATA, json!(self.metadata), self.metadata.is_empty()),
        ] {
            if !is_empty {
                object.insert(key.to_owned(), value);
            } else if is_payload {
                object.entry(key).or_insert(value);
            }
        }
        object.entry(PAYLOAD).or_insert(Value::Null);
        object.entry("uriSpec").or_insert(Value::Null);
        Value::Object(object).to_string().into_bytes()
    }

    /// Decodes the znode named `node`. Returns `None` if the data is not a valid instance or its id
    /// does not match the name.
    pub(super) fn read(node: &str, data: &[u8]) -> Option<Self> {
        let mut instance = Self::from_json(data)?;
        if instance.id == node {
            return Some(instance);
        }
        let number = node.strip_prefix(&*instance.id)?;
        let kind: Kind = serde_json::from_slice(data).ok()?;
        if kind.service_type != "DYNAMIC_SEQUENTIAL" || parse_number(number).is_none() {
            return None;
        }
        node.clone_into(&mut instance.id);
        Some(instance)
    }

    /// Returns `None` if `data` is not a valid instance.
    pub(super) fn from_json(data: &[u8]) -> Option<Self> {
        let mut rest: serde_json::Map<String, Value> = serde_json::from_slice(data).ok()?;
        let text = |value: Value| match value {
            Value::String(text) => Some(text),
            _ => None,
        };
        let port =
            |value: Option<Value>| value.and_then(|value| u16::try_from(value.as_u64()?).ok());
        let name = rest.remove("name").and_then(text)?;
        let id = rest.remove("id").and_then(text)?;
        let address = rest.remove("address").and_then(text).unwrap_or_default();
        let (plain, ssl) = (port(rest.remove("port")), port(rest.remove("sslPort")));
        let enabled = rest.remove("enabled").and_then(|value| value.as_bool());
        let registered = rest.remove("registrationTimeUTC");
        rest.remove("serviceType");
        let told = Told::take(&mut rest);
        if rest.get(PAYLOAD) == Some(&Value::Null) {
            rest.remove(PAYLOAD);
        }
        if rest.get("uriSpec") == Some(&Value::Null) {
            rest.remove("uriSpec");
        }
        Some(Self {
            name,
            id,
            address,
            port: plain,
            ssl_port: ssl,
            // Older versions of Curator omit this field.
            enabled: enabled.unwrap_or(true),
            registered_ms: registered.and_then(|value| value.as_u64()).unwrap_or(0),
            tags: told.tags,
            metadata: told.metadata,
            rest,
        })
    }
}

/// Curator's service type, such as `DYNAMIC` or `DYNAMIC_SEQUENTIAL`.
#[derive(serde::Deserialize)]
struct Kind {
    #[serde(rename = "serviceType")]
    service_type: String,
}

const PAYLOAD: &str = "payload";
const TAGS: &str = "tags";
const METADATA: &str = "metadata";

/// The fields of an instance that Curator does not know.
#[derive(Default, serde::Deserialize)]
#[serde(deny_unknown_fields)]
struct Told {
    tags: BTreeSet<String>,
    metadata: BTreeMap<String, String>,
}

impl Told {
    fn read(payload: &Value) -> Option<Self> {
        serde::Deserialize::deserialize(payload).ok()
    }

    /// Extracts the tags and metadata from `object`. A key whose value has the wrong type is left
    /// in place.
    fn take(object: &mut serde_json::Map<String, Value>) -> Self {
        if !object.contains_key(TAGS) && !object.contains_key(METADATA) {
            // Earlier versions stored tags and metadata in the payload.
            let told = object.get(PAYLOAD).and_then(Self::read);
            return told.map_or_else(Self::default, |told| {
                object.remove(PAYLOAD);
                told
            });
        }
        Self {
            tags: take(object, TAGS),
            metadata: take(object, METADATA),
        }
    }
}

fn take<T: Default + serde::de::DeserializeOwned>(
    object: &mut serde_json::Map<String, Value>,
    key: &str,
) -> T {
    let read = object.get(key).and_then(|value| T::deserialize(value).ok());
    read.map_or_else(T::default, |value| {
        object.remove(key);
        value
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn instance_round_trips_through_json() {
        let plain = Instance::new("billing", "7").address("10.0.0.7").port(80);
        let full = plain
            .clone()
            .ssl_port(443)
            .tag("canary")
            .metadata("weight", "3")
            .enabled(false);
        for instance in [Instance::new("a", "b"), plain, full] {
            let read = Instance::from_json(&instance.to_json());
            assert_eq!(read, Some(instance));
        }
    }

    #[test]
    fn tags_are_stored_outside_the_payload() {
        let tagged = Instance::new("billing", "7").tag("canary");
        let written: Value = serde_json::from_slice(&tagged.to_json()).unwrap();
        assert_eq!(written["payload"], Value::Null);
        assert_eq!(written["tags"], json!(["canary"]));
        assert_eq!(written.get("metadata"), None);
        let details = json!({ "@class": "com.example.Details", "description": "x" });
        let both = tagged.with_payload(details.clone());
        assert_eq!(both.payload(), Some(&details));
        assert_eq!(Instance::from_json(&both.to_json()), Some(both.clone()));
        assert_eq!(both.with_payload(Value::Null).payload(), None);
    }

    #[test]
    fn tags_are_read_from_the_legacy_payload() {
        let json = br#"{"name":"billing","id":"7","address":"","port":null,"sslPort":null,
            "payload":{"tags":["canary"],"metadata":{"weight":"3"}},"registrationTimeUTC":0,
            "serviceType":"DYNAMIC","enabled":true,"uriSpec":null}"#;
        let expected = Instance::new("billing", "7").tag("canary");
        let expected = expected.metadata("weight", "3");
        assert_eq!(Instance::from_json(json), Some(expected));
    }

    #[test]
    fn fields_that_resemble_tags_survive_a_round_trip() {
        let tags = [None, Some(json!(5)), Some(json!([])), Some(json!(["a"]))];
        let metadata = [
            None,
            Some(json!(5)),
            Some(json!({})),
            Some(json!({ "a": "b" })),
        ];
        let old = |tags: &[&str]| Some(json!({ "tags": tags, "metadata": {} }));
        let payloads = [None, Some(json!(5)), old(&[]), old(&["b"])];
        for tags in &tags {
            for metadata in &metadata {
                for payload in &payloads {
                    let mut object = json!({ "name": "a", "id": "b" });
                    for (key, value) in [(TAGS, tags), (METADATA, metadata), (PAYLOAD, payload)] {
                        if let Some(value) = value {
                            object[key] = value.clone();
                        }
                    }
                    let read = Instance::from_json(object.to_string().as_bytes()).unwrap();
                    let again = Instance::from_json(&read.to_json());
                    assert_eq!(again, Some(read), "{object}");
                }
            }
        }
    }

    #[test]
    fn sequential_curator_instance_has_its_sequence_number_in_the_id() {
        let json = |kind: &str| {
            format!(r#"{{"name":"web","id":"java","address":"a","serviceType":"{kind}"}}"#)
        };
        let sequential = json("DYNAMIC_SEQUENTIAL");
        let id = |node: &str, json: &str| Some(Instance::read(node, json.as_bytes())?.id);
        for node in ["java0000000003", "java-2147483648"] {
            assert_eq!(id(node, &sequential).as_deref(), Some(node));
        }
        assert_eq!(id("java3", &sequential), None);
        assert_eq!(id("javac000000003", &sequential), None);
        assert_eq!(id("java0000000003", &json("DYNAMIC")), None);
        assert_eq!(id("java", &json("DYNAMIC")).as_deref(), Some("java"));
    }

    #[test]
    fn curator_instance_is_read_and_unknown_fields_are_preserved() {
        let json = br#"{"name":"test","id":"2dfdf0e4","address":"10.20.30.40","port":1234,
            "sslPort":null,"payload":{"@class":"com.example.Details","description":"x"},
            "registrationTimeUTC":1325129459728,"serviceType":"DYNAMIC","enabled":true,
            "uriSpec":{"parts":[{"value":"http://","variable":false}]}}"#;
        let instance = Instance::from_json(json).unwrap();
        assert_eq!((instance.port, instance.ssl_port), (Some(1234), None));
        assert_eq!(instance.registered_ms, 1_325_129_459_728);
        assert!(instance.enabled && instance.metadata.is_empty());
        assert_eq!(instance.payload().unwrap()["description"], "x");
        let written: Value = serde_json::from_slice(&instance.to_json()).unwrap();
        let original: Value = serde_json::from_slice(json).unwrap();
        assert_eq!(written, original);
    }

    #[test]
    fn from_json_rejects_malformed_instances() {
        for data in [
            &b""[..],
            b"x",
            b"{}",
            b"[]",
            br#"{"name":"a"}"#,
            br#"{"name":1,"id":"b"}"#,
        ] {
            assert_eq!(Instance::from_json(data), None);
        }
        // Out-of-range ports are read as `None`.
        let odd = br#"{"name":"a","id":"b","port":70000,"sslPort":-1,"enabled":"yes"}"#;
        let instance = Instance::from_json(odd).unwrap();
        assert_eq!(
            (instance.port, instance.ssl_port, instance.enabled),
            (None, None, true)
        );
    }
}
