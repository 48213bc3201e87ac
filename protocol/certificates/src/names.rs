//! Comparison of distinguished names, and host name verification.
//!
//! Host names are matched as in ZooKeeper's `ZKHostnameVerifier`.

use std::net::IpAddr;

use crate::certificate::{Certificate, extension};
use crate::der::{Element, Malformed, Reader, tag};

/// `commonName`, 2.5.4.3.
const COMMON_NAME: &[u8] = &[0x55, 0x04, 0x03];

/// A `subjectAltName` entry, or a name in a name constraint.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum GeneralName<'a> {
    Email(&'a [u8]),
    Host(&'a [u8]),
    /// A distinguished name, without tag and length.
    Directory(&'a [u8]),
    Uri(&'a [u8]),
    Address(&'a [u8]),
    /// Any other kind of name, identified by its tag.
    Other(u8),
}

impl<'a> GeneralName<'a> {
    pub(crate) fn read(element: Element<'a>) -> Result<Self, Malformed> {
        let value = element.value;
        Ok(match element.tag {
            it if it == tag::context_bytes(1) => Self::Email(value),
            it if it == tag::context_bytes(2) => Self::Host(value),
            it if it == tag::context(4) => Self::Directory(Reader::new(value).take(tag::SEQUENCE)?),
            it if it == tag::context_bytes(6) => Self::Uri(value),
            it if it == tag::context_bytes(7) => Self::Address(value),
            it => Self::Other(it),
        })
    }

    pub(crate) fn is_of_host(&self) -> bool {
        matches!(self, Self::Host(_) | Self::Address(_))
    }
}

impl<'a> Certificate<'a> {
    /// Returns true if a DNS name or IP address among the alternative names matches `host`. Falls
    /// back to the common names if the certificate has neither kind.
    pub fn is_for_host(&self, host: &str) -> bool {
        let host = host.trim_end_matches('.').to_ascii_lowercase();
        match self.alternative_names() {
            Ok(names) if names.iter().any(GeneralName::is_of_host) => {
                match host.parse::<IpAddr>() {
                    Ok(IpAddr::V4(it)) => names.contains(&GeneralName::Address(&it.octets())),
                    Ok(IpAddr::V6(it)) => names.contains(&GeneralName::Address(&it.octets())),
                    Err(_) => names.iter().any(
                        |name| matches!(name, GeneralName::Host(name) if stands_for(name, &host)),
                    ),
                }
            }
            Ok(_) => self
                .common_names()
                .iter()
                .any(|name| stands_for(name, &host)),
            Err(Malformed) => false,
        }
    }

    /// Returns true if an alternative name matches `host` by Go's rules: the common name is
    /// ignored, and a wildcard must be the whole first label.
    pub(crate) fn names_host(&self, host: &str) -> bool {
        let host = host
            .trim_matches(['[', ']'])
            .trim_end_matches('.')
            .to_ascii_lowercase();
        let ip = host.parse::<IpAddr>().ok();
        let matches = |name: &GeneralName<'_>| match (name, ip) {
            (GeneralName::Address(octets), Some(_)) => address(octets) == ip,
            (GeneralName::Host(name), None) => {
                name.eq_ignore_ascii_case(host.as_bytes())
                    || name.starts_with(b"*.") && stands_for(name, &host)
            }
            _ => false,
        };
        self.alternative_names()
            .is_ok_and(|names| names.iter().any(matches))
    }

    /// Returns the hosts that the certificate is valid for, for display.
    pub fn hosts(&self) -> Vec<String> {
        let text = |name: &[u8]| String::from_utf8_lossy(name).into_owned();
        let names = self.alternative_names().unwrap_or_default();
        if !names.iter().any(GeneralName::is_of_host) {
            return self.common_names().into_iter().map(text).collect();
        }
        let host = |name: &GeneralName<'_>| match name {
            GeneralName::Host(name) => Some(text(name)),
            GeneralName::Address(octets) => address(octets).map(|address| address.to_string()),
            _ => None,
        };
        names.iter().filter_map(host).collect()
    }

    pub(crate) fn alternative_names(&self) -> Result<Vec<GeneralName<'a>>, Malformed> {
        let names = self.sequence(extension::ALTERNATIVE_NAMES)?;
        names.each(|names| GeneralName::read(names.element()?))
    }

    pub(crate) fn common_names(&self) -> Vec<&'a [u8]> {
        let attributes = parts(self.subject).unwrap_or_default();
        let attributes = attributes.into_iter().flatten();
        attributes
            .filter(|attribute| attribute.kind == COMMON_NAME)
            .map(|attribute| attribute.value.value)
            .collect()
    }
}

/// Returns the subject's common name, if it is valid UTF-8. etcd uses it as the user name.
pub fn common_name_of(certificate: &[u8]) -> Option<String> {
    let name = Certificate::parse(certificate).ok()?.common_names().pop()?;
    String::from_utf8(name.to_vec()).ok()
}

/// Returns the URI among the alternative names if there is exactly one, as SPIFFE requires.
pub fn uri_of(certificate: &[u8]) -> Option<String> {
    let names = Certificate::parse(certificate).ok()?.alternative_names();
    let mut uris = names.ok()?.into_iter().filter_map(|name| match name {
        GeneralName::Uri(uri) => Some(uri),
        _ => None,
    });
    let uri = uris.next().filter(|_| uris.next().is_none())?;
    // Without a scheme, it could equal the name of a user who logs in with a password.
    let is_uri = uri.contains(&b':') && uri.iter().all(u8::is_ascii_graphic);
    is_uri.then(|| String::from_utf8_lossy(uri).into_owned())
}

fn address(octets: &[u8]) -> Option<IpAddr> {
    let v4 = <[u8; 4]>::try_from(octets).map(IpAddr::from);
    v4.or_else(|_| <[u8; 16]>::try_from(octets).map(IpAddr::from))
        .ok()
}

/// Returns true if a name from a certificate matches `host`, which must be in lower case. A
/// wildcard matches one label or part of one.
pub(crate) fn stands_for(name: &[u8], host: &str) -> bool {
    let name = name.to_ascii_lowercase();
    let Some(asterisk) = name.iter().position(|byte| *byte == b'*') else {
        return name == host.as_bytes();
    };
    let (begin, end) = (&name[..asterisk], &name[asterisk + 1..]);
    let rest = host.as_bytes().strip_prefix(begin);
    let stood_for = rest.and_then(|rest| rest.strip_suffix(end));
    let is_label =
        |label: &[u8]| !label.contains(&b'.') && (!label.is_empty() || !begin.is_empty());
    // Wildcards never match IP addresses.
    host.parse::<IpAddr>().is_err() && stood_for.is_some_and(is_label)
}

/// One attribute of a distinguished name: its type OID and its value.
pub(crate) struct Attribute<'a> {
    pub(crate) kind: &'a [u8],
    pub(crate) value: Element<'a>,
}

impl<'a> Attribute<'a> {
    pub(crate) fn read(set: &mut Reader<'a>) -> Result<Self, Malformed> {
        let mut fields = set.enter(tag::SEQUENCE)?;
        let (kind, value) = (fields.take(tag::OID)?, fields.element()?);
        fields
            .is_empty()
            .then_some(Self { kind, value })
            .ok_or(Malformed)
    }
}

/// The maximum number of attributes in a name. Real names have fewer than half as many, and the
/// limit bounds the comparison work that an unauthenticated peer can cause.
const ATTRIBUTES_MAX: usize = 32;

/// Parses a name into its relative distinguished names (RDNs), from the most general to the most
/// specific. Nearly all RDNs have one attribute.
pub(crate) fn parts(name: &[u8]) -> Result<Vec<Vec<Attribute<'_>>>, Malformed> {
    let mut attributes_left = ATTRIBUTES_MAX;
    Reader::new(name).each(|name| {
        let part = name.enter(tag::SET)?.each(|set| {
            attributes_left = attributes_left.checked_sub(1).ok_or(Malformed)?;
            Attribute::read(set)
        })?;
        // An RDN must not be empty.
        (!part.is_empty()).then_some(part).ok_or(Malformed)
    })
}

/// Returns true if two distinguished names match (RFC 5280, section 7.1). A CA may write its name
/// with a different string type or case in the certificates that it signs.
pub(crate) fn are_same(one: &[u8], other: &[u8]) -> bool {
    one == other
        || matches!((parts(one), parts(other)), (Ok(one), Ok(other))
            if one.len() == other.len() && begins_with(&one, &other))
}

/// Returns true if `begin` is a prefix of `name`.
pub(crate) fn begins_with(name: &[Vec<Attribute<'_>>], begin: &[Vec<Attribute<'_>>]) -> bool {
    let is_same = |one: &Vec<Attribute<'_>>, other: &Vec<Attribute<'_>>| {
        let has = |attribute: &Attribute<'_>| {
            other.iter().any(|it| {
                it.kind == attribute.kind
                    && (it.value == attribute.value || text(it.value) == text(attribute.value))
            })
        };
        one.len() == other.len() && one.iter().all(has)
    };
    name.len() >= begin.len()
        && name
            .iter()
            .zip(begin)
            .all(|(one, other)| is_same(one, other))
}

/// Normalizes the case and whitespace of a string for comparison. Other values are returned as raw
/// bytes in `Err`.
fn text(value: Element<'_>) -> Result<String, &[u8]> {
    const UTF8: u8 = 12;
    const PRINTABLE: u8 = 19;
    const TELETEX: u8 = 20;
    const IA5: u8 = 22;
    match value.tag {
        UTF8 | PRINTABLE | TELETEX | IA5 => {
            let text = String::from_utf8_lossy(value.value).to_lowercase();
            let words: Vec<&str> = text.split_whitespace().collect();
            Ok(words.join(" "))
        }
        _ => Err(value.whole),
    }
}

#[cfg(test)]
mod tests {
    use super::{ATTRIBUTES_MAX, are_same, parts, stands_for};
    use crate::der::{element, tag};

    #[test]
    fn names_match_case_insensitively_up_to_the_attribute_limit() {
        let name = |text: &[u8], count: usize| {
            let text = element(0x0c, text);
            let attribute = element(
                tag::SEQUENCE,
                &[&[tag::OID, 3, 0x55, 4, 3], &text[..]].concat(),
            );
            element(tag::SET, &attribute.repeat(count))
        };
        for count in [1, ATTRIBUTES_MAX, ATTRIBUTES_MAX + 1] {
            let (small, capital) = (name(b"a", count), name(b"A", count));
            assert!(are_same(&small, &small));
            assert_eq!(
                are_same(&small, &capital),
                count <= ATTRIBUTES_MAX,
                "{count}"
            );
        }
    }

    #[test]
    fn parts_rejects_empty_rdns_and_attributes_with_extra_values() {
        let name = |attribute: &[u8]| element(tag::SET, &element(tag::SEQUENCE, attribute));
        assert!(parts(&name(&[tag::OID, 1, 1, 0x0c, 1, b'a'])).is_ok());
        assert!(parts(&name(&[tag::OID, 1, 1, 0x0c, 1, b'a', 0x0c, 0])).is_err());
        assert!(parts(&element(tag::SET, &[])).is_err());
    }

    #[test]
    fn a_wildcard_matches_one_label_or_part_of_one() {
        for (name, host, is_for) in [
            ("zk1.example.com", "zk1.example.com", true),
            ("ZK1.Example.com", "zk1.example.com", true),
            ("*.example.com", "zk1.example.com", true),
            ("zk*.example.com", "zk1.example.com", true),
            ("zk-*-eu.example.com", "zk-1-eu.example.com", true),
            ("zk*.example.com", "kafka1.example.com", false),
            ("*.example.com", "a.b.example.com", false),
            ("*.example.com", "example.com", false),
            ("*.example.com", ".example.com", false),
            ("zk1*1.example.com", "zk1.example.com", false),
            ("*.*.com", "zk1.example.com", false),
            ("*.0.0.1", "127.0.0.1", false),
            ("", "zk1", false),
        ] {
            assert_eq!(stands_for(name.as_bytes(), host), is_for, "{name} {host}");
        }
    }
}
