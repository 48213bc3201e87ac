//! Principal names.

use std::fmt::{self, Write as _};

use crate::asn1::{self, Value};

/// Names from the network are logged, so they are bounded. Real names are far shorter.
const NAME_BYTES_MAX: usize = 1024;
const COMPONENTS_MAX: usize = 8;
/// Name types (RFC 4120, section 6.2). They are hints, and never compared.
const NT_PRINCIPAL: i64 = 1;
const NT_SRV_INST: i64 = 2;
const TICKET_GRANTING: &str = "krbtgt";

/// The name of a user or service, such as `alice@EXAMPLE.COM` or `zookeeper/zk1.example.com@EXAMPLE.COM`.
///
/// `Display` escapes separators and control characters within a component.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Principal {
    components: Vec<String>,
    realm: String,
}

impl Principal {
    /// Parses `name[/instance][@REALM]`. Returns `None` if a part is empty, or if there is neither a realm nor a
    /// `default_realm`.
    pub fn parse(text: &str, default_realm: Option<&str>) -> Option<Self> {
        let (name, realm) = match text.split_once('@') {
            Some(parts) => parts,
            None => (text, default_realm?),
        };
        let components: Vec<String> = name.split('/').map(str::to_owned).collect();
        let is_valid = !realm.is_empty() && !realm.contains('@');
        let is_valid = is_valid && components.iter().all(|part| !part.is_empty());
        is_valid.then(|| Self::new(components, realm))?
    }

    /// Returns the realm.
    pub fn realm(&self) -> &str {
        &self.realm
    }

    pub(crate) fn new(components: Vec<String>, realm: &str) -> Option<Self> {
        let bytes = components.iter().map(String::len).sum::<usize>() + realm.len();
        let fits = bytes <= NAME_BYTES_MAX && (1..=COMPONENTS_MAX).contains(&components.len());
        let realm = realm.to_owned();
        fits.then_some(Self { components, realm })
    }

    /// The service in realm `at` that issues tickets for realm `of`.
    pub(crate) fn ticket_granting(of: &str, at: &str) -> Self {
        Self {
            components: vec![TICKET_GRANTING.to_owned(), of.to_owned()],
            realm: at.to_owned(),
        }
    }

    /// The realm that this service issues tickets for, if it is a ticket-granting service.
    pub(crate) fn granted_realm(&self) -> Option<&str> {
        match &self.components[..] {
            [name, realm] if name == TICKET_GRANTING => Some(realm),
            _ => None,
        }
    }

    pub(crate) fn in_realm(&self, realm: &str) -> Self {
        Self {
            components: self.components.clone(),
            realm: realm.to_owned(),
        }
    }

    pub(crate) fn components(&self) -> &[String] {
        &self.components
    }

    /// Compares service names without regard to case, as Active Directory does.
    pub(crate) fn is_service(&self, other: &Self) -> bool {
        let mut pairs = self.components.iter().zip(&other.components);
        self.components.len() == other.components.len()
            && self.realm.eq_ignore_ascii_case(&other.realm)
            && pairs.all(|(ours, theirs)| ours.eq_ignore_ascii_case(theirs))
    }

    pub(crate) fn decode(realm: Value<'_>, name: Value<'_>) -> Option<Self> {
        let components = name.fields()?.get(1)?.items()?.into_iter();
        let components = components.map(|part| part.string().map(str::to_owned));
        Self::new(components.collect::<Option<_>>()?, realm.string()?)
    }

    /// Encodes the name without its realm.
    pub(crate) fn encode(&self) -> Vec<u8> {
        let kind = self.granted_realm().map_or(NT_PRINCIPAL, |_| NT_SRV_INST);
        let components = self.components.iter().map(|part| asn1::string(part));
        asn1::fields([(0, asn1::integer(kind)), (1, asn1::sequence(components))])
    }
}

impl fmt::Display for Principal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let write = |f: &mut fmt::Formatter<'_>, part: &str| {
            part.chars().try_for_each(|c| match c {
                '/' | '@' | '\\' => write!(f, "\\{c}"),
                _ if c.is_control() => write!(f, "{}", c.escape_debug()),
                _ => f.write_char(c),
            })
        };
        for (index, component) in self.components.iter().enumerate() {
            if index > 0 {
                f.write_char('/')?;
            }
            write(f, component)?;
        }
        f.write_char('@')?;
        write(f, &self.realm)
    }
}
