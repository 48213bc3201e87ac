//! Name constraints, which limit the names that a CA may certify (RFC 5280, section 4.2.1.10).

use std::net::IpAddr;

use crate::certificate::{Certificate, extension};
use crate::der::{Malformed, Reader, tag};
use crate::names::{GeneralName, begins_with, parts, stands_for};

/// `emailAddress`, 1.2.840.113549.1.9.1.
const EMAIL: &[u8] = &[0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 1, 9, 1];

/// The maximum number of name-to-constraint comparisons per certificate, to prevent denial of
/// service.
const COMPARISONS_MAX: usize = 250_000;

/// The name constraints that a CA certificate imposes on the certificates below it.
#[derive(Debug)]
pub(crate) struct Constraints<'a> {
    permitted: Vec<GeneralName<'a>>,
    excluded: Vec<GeneralName<'a>>,
}

impl<'a> Constraints<'a> {
    pub(crate) fn of(authority: &Certificate<'a>) -> Result<Self, Malformed> {
        let mut constraints = authority.sequence(extension::NAME_CONSTRAINTS)?;
        Ok(Self {
            permitted: subtrees(constraints.take_if(tag::context(0))?)?,
            excluded: subtrees(constraints.take_if(tag::context(1))?)?,
        })
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.permitted.is_empty() && self.excluded.is_empty()
    }

    /// Returns true if all names of `certificate` satisfy the constraints. `is_host` means that its
    /// common name may be used as a host name.
    pub(crate) fn allow(
        &self,
        certificate: &Certificate<'_>,
        is_host: bool,
    ) -> Result<bool, Malformed> {
        let names = names(certificate, is_host)?;
        if names.len() * (self.permitted.len() + self.excluded.len()) > COMPARISONS_MAX {
            return Err(Malformed);
        }
        Ok(names.into_iter().all(|name| self.allows(name)))
    }

    fn allows(&self, name: GeneralName<'_>) -> bool {
        let is_of_kind = |it: &&GeneralName<'_>| is_same_kind(name, **it);
        let mut permitted = self.permitted.iter().filter(is_of_kind).peekable();
        let mut excluded = self.excluded.iter().filter(is_of_kind);
        (permitted.peek().is_none() || permitted.any(|base| is_within(name, *base)))
            && !excluded.any(|base| may_be_within(name, *base))
    }
}

fn subtrees(all: Option<&[u8]>) -> Result<Vec<GeneralName<'_>>, Malformed> {
    Reader::new(all.unwrap_or_default()).each(|all| {
        let mut subtree = all.enter(tag::SEQUENCE)?;
        let base = GeneralName::read(subtree.element()?)?;
        // Only the default minimum of 0 is used in practice, and never a maximum.
        let minimum = subtree.take_if(tag::context_bytes(0))?;
        if !subtree.is_empty() || minimum.is_some_and(|minimum| minimum != [0]) {
            return Err(Malformed);
        }
        Ok(base)
    })
}

/// Returns every name that a peer might accept as the certificate's identity.
fn names<'a>(
    certificate: &Certificate<'a>,
    is_host: bool,
) -> Result<Vec<GeneralName<'a>>, Malformed> {
    let mut names = certificate.alternative_names()?;
    let has_email = names.iter().any(|it| matches!(it, GeneralName::Email(_)));
    let common_names = match is_host && !names.iter().any(GeneralName::is_of_host) {
        true => certificate.common_names(),
        false => Vec::new(),
    };
    for name in common_names {
        let text = String::from_utf8_lossy(name);
        if text.parse::<IpAddr>().is_ok() {
            // A textual address is not compared. The empty placeholder fails any address
            // constraint.
            names.push(GeneralName::Address(&[]));
        } else if !text.contains(char::is_whitespace) {
            names.push(GeneralName::Host(name));
        }
    }
    if !certificate.subject.is_empty() {
        names.push(GeneralName::Directory(certificate.subject));
    }
    if !has_email {
        let attributes = parts(certificate.subject)?.into_iter().flatten();
        let emails = attributes.filter(|attribute| attribute.kind == EMAIL);
        names.extend(emails.map(|email| GeneralName::Email(email.value.value)));
    }
    Ok(names)
}

fn is_same_kind(one: GeneralName<'_>, other: GeneralName<'_>) -> bool {
    match (one, other) {
        (GeneralName::Other(one), GeneralName::Other(other)) => one == other,
        _ => std::mem::discriminant(&one) == std::mem::discriminant(&other),
    }
}

/// Returns true if `name` is in the subtree of `base`, a name of the same kind.
fn is_within(name: GeneralName<'_>, base: GeneralName<'_>) -> bool {
    match (name, base) {
        (GeneralName::Host(name), GeneralName::Host(base)) => is_host_within(name, base),
        (GeneralName::Directory(name), GeneralName::Directory(base)) => {
            matches!((parts(name), parts(base)), (Ok(name), Ok(base)) if begins_with(&name, &base))
        }
        (GeneralName::Address(name), GeneralName::Address(base)) => {
            // The base is an address followed by its mask.
            let (base, mask) = base.split_at(base.len() / 2);
            let same = |((name, base), mask): ((&u8, &u8), &u8)| name & mask == base & mask;
            name.len() == base.len()
                && base.len() == mask.len()
                && name.iter().zip(base).zip(mask).all(same)
        }
        (GeneralName::Email(name), GeneralName::Email(base)) => {
            let host = name.iter().rposition(|byte| *byte == b'@');
            let host = host.map_or(&[][..], |at| &name[at + 1..]);
            match base.contains(&b'@') {
                true => name.eq_ignore_ascii_case(base),
                false => is_exactly_within(host, base),
            }
        }
        (GeneralName::Uri(name), GeneralName::Uri(base)) => {
            host_of(name).is_some_and(|host| is_exactly_within(host, base))
        }
        _ => false,
    }
}

/// Like `is_within`, but also returns true when in doubt. Used for excluded subtrees.
fn may_be_within(name: GeneralName<'_>, base: GeneralName<'_>) -> bool {
    match (name, base) {
        (GeneralName::Host(name), GeneralName::Host(excluded)) => {
            let asterisk = name.iter().position(|byte| *byte == b'*');
            let is_in_first = asterisk.is_none_or(|at| !name[..at].contains(&b'.'));
            let excluded_host = String::from_utf8_lossy(excluded).to_ascii_lowercase();
            !is_in_first
                || is_host_within(name, excluded)
                || stands_for(name, excluded_host.trim_start_matches('.'))
        }
        (GeneralName::Uri(name), _) if host_of(name).is_none() => true,
        (GeneralName::Directory(name), _) if parts(name).is_err() => true,
        (GeneralName::Address(&[]) | GeneralName::Other(_), _) => true,
        _ => is_within(name, base),
    }
}

/// Matches a DNS name. A base without a leading dot includes the domain itself.
fn is_host_within(name: &[u8], base: &[u8]) -> bool {
    let Some(at) = name.len().checked_sub(base.len()) else {
        return false;
    };
    let (begin, end) = name.split_at(at);
    end.eq_ignore_ascii_case(base)
        && (base.is_empty()
            || base.starts_with(b".") && !begin.is_empty()
            || begin.is_empty()
            || begin.ends_with(b"."))
}

/// Matches the host of an email address or URI. A base without a leading dot matches only that
/// host.
fn is_exactly_within(host: &[u8], base: &[u8]) -> bool {
    match base.starts_with(b".") {
        true => is_host_within(host, base),
        false => !host.is_empty() && host.eq_ignore_ascii_case(base),
    }
}

/// Returns the host name of a URI, if it has one.
fn host_of(uri: &[u8]) -> Option<&[u8]> {
    let at = uri.windows(3).position(|window| window == b"://")?;
    let rest = &uri[at + 3..];
    let end = rest.iter().position(|byte| b"/?#".contains(byte));
    let rest = &rest[..end.unwrap_or(rest.len())];
    let user = rest.iter().rposition(|byte| *byte == b'@');
    let rest = &rest[user.map_or(0, |at| at + 1)..];
    let port = rest.iter().position(|byte| *byte == b':');
    let host = &rest[..port.unwrap_or(rest.len())];
    (!host.is_empty() && !host.starts_with(b"[")).then_some(host)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn allows(permitted: &[GeneralName<'_>], excluded: &[GeneralName<'_>], name: &str) -> bool {
        let constraints = Constraints {
            permitted: permitted.to_vec(),
            excluded: excluded.to_vec(),
        };
        constraints.allows(GeneralName::Host(name.as_bytes()))
    }

    #[test]
    fn hosts_must_be_in_a_permitted_domain_and_in_no_excluded_domain() {
        let domain = GeneralName::Host(b"example.com");
        let below = GeneralName::Host(b".example.com");
        let inner = GeneralName::Host(b"a.example.com");
        for (permitted, excluded, name, is_allowed) in [
            (vec![], vec![], "zk1.org", true),
            (vec![domain], vec![], "zk1.Example.com", true),
            (vec![domain], vec![], "example.com", true),
            (vec![below], vec![], "example.com", false),
            (vec![below], vec![], "zk1.example.com", true),
            (vec![domain], vec![], "badexample.com", false),
            (vec![domain], vec![], "*.example.com", true),
            (vec![domain], vec![], "*.com", false),
            (vec![domain], vec![], "*example.com", false),
            (vec![GeneralName::Address(&[0; 8])], vec![], "zk1.org", true),
            (vec![domain], vec![inner], "b.example.com", true),
            (vec![domain], vec![inner], "a.example.com", false),
            (vec![domain], vec![inner], "x.a.example.com", false),
            (vec![domain], vec![inner], "*.example.com", false),
            (vec![], vec![domain], "example.*", false),
            (vec![], vec![domain], "zk1.example.*", false),
        ] {
            assert_eq!(allows(&permitted, &excluded, name), is_allowed, "{name}");
        }
    }

    #[test]
    fn malformed_name_counts_as_excluded() {
        let excludes = Constraints {
            permitted: vec![],
            excluded: vec![GeneralName::Directory(&[])],
        };
        assert!(!excludes.allows(GeneralName::Directory(&[0x31, 0])));
    }

    #[test]
    fn constraints_apply_to_ip_addresses_emails_and_uris() {
        use GeneralName::{Address, Email, Other, Uri};

        let ten = Address(&[10, 0, 0, 0, 255, 0, 0, 0]);
        for (base, name, is_allowed) in [
            (ten, Address(&[10, 1, 2, 3]), true),
            (ten, Address(&[11, 1, 2, 3]), false),
            (ten, Address(&[10; 16]), false),
            (ten, Address(&[]), false),
            (Email(b"example.com"), Email(b"a@EXAMPLE.com"), true),
            (Email(b"example.com"), Email(b"a@b.example.com"), false),
            (Email(b".example.com"), Email(b"a@b.example.com"), true),
            (Email(b"a@example.com"), Email(b"b@example.com"), false),
            (Uri(b"example.com"), Uri(b"spiffe://example.com/zk1"), true),
            (Uri(b"example.com"), Uri(b"https://u@example.com:1"), true),
            (Uri(b"example.com"), Uri(b"https://zk.example.com/"), false),
            (Uri(b"example.com"), Uri(b"urn:example.com"), false),
            (Other(0xa0), Other(0xa0), false),
        ] {
            let permits = Constraints {
                permitted: vec![base],
                excluded: vec![],
            };
            assert_eq!(permits.allows(name), is_allowed, "{base:?} {name:?}");
            let excludes = Constraints {
                permitted: vec![],
                excluded: vec![base],
            };
            // A name that cannot be compared fails both permitted and excluded constraints.
            if is_allowed
                || matches!(name, Other(_) | Address(&[]))
                || name == Uri(b"urn:example.com")
            {
                assert!(!excludes.allows(name), "{base:?} {name:?}");
            }
        }
    }
}
