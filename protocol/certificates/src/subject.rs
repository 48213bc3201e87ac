//! Formats distinguished names like Java's `X500Principal.getName()` (RFC 2253, with Java's own
//! escapes).
//!
//! ACLs written for ZooKeeper identify a client's subject in this format, and are compared exactly.

use crate::der::{Element, Malformed, Reader, tag};
use crate::names::Attribute;

/// Attributes that are printed by name, and whose values are text.
const KEYWORDS: [(&str, &str); 9] = [
    ("2.5.4.3", "CN"),
    ("2.5.4.6", "C"),
    ("2.5.4.7", "L"),
    ("2.5.4.8", "ST"),
    ("2.5.4.9", "STREET"),
    ("2.5.4.10", "O"),
    ("2.5.4.11", "OU"),
    ("0.9.2342.19200300.100.1.1", "UID"),
    ("0.9.2342.19200300.100.1.25", "DC"),
];

/// Returns the subject name of a certificate, which is empty if it has no subject, or `None` if the
/// bytes are not a certificate. Does not check whether the certificate is trusted.
pub fn subject_of(certificate: &[u8]) -> Option<String> {
    subject(certificate).ok()
}

fn subject(certificate: &[u8]) -> Result<String, Malformed> {
    let mut whole = Reader::new(certificate);
    let mut fields = whole.enter(tag::SEQUENCE)?.enter(tag::SEQUENCE)?;
    // The version, which old certificates lack.
    fields.take_if(tag::context(0))?;
    // Serial number, signature algorithm, issuer, validity.
    for _ in 0..4 {
        fields.element()?;
    }
    let subject = printed(fields.take(tag::SEQUENCE)?)?;
    match whole.is_empty() {
        true => Ok(subject),
        false => Err(Malformed),
    }
}

/// Formats a DER-encoded name, given without its tag and length.
pub(crate) fn printed(name: &[u8]) -> Result<String, Malformed> {
    let relative = |name: &mut Reader<'_>| Ok(name.enter(tag::SET)?.each(attribute)?.join("+"));
    let mut parts = Reader::new(name).each(relative)?;
    // RFC 2253 prints the components in reverse order.
    parts.reverse();
    Ok(parts.join(","))
}

fn attribute(set: &mut Reader<'_>) -> Result<String, Malformed> {
    let Attribute { kind, value } = Attribute::read(set)?;
    let key = dotted(kind).ok_or(Malformed)?;
    let keyword = KEYWORDS.iter().find(|(number, _)| *number == key);
    Ok(match (keyword, text(value)) {
        (Some((_, keyword)), Some(text)) => format!("{keyword}={}", escaped(&text)),
        (keyword, _) => {
            let keyword = keyword.map_or(&*key, |(_, keyword)| keyword);
            format!("{keyword}=#{}", hex::encode(value.whole))
        }
    })
}

/// Formats an object identifier in dotted notation, such as `2.5.4.3`.
pub(crate) fn dotted(identifier: &[u8]) -> Option<String> {
    let mut numbers: Vec<u64> = Vec::new();
    let mut number: u64 = 0;
    for byte in identifier {
        number = number.checked_mul(128)? + u64::from(byte & 0x7f);
        if byte & 0x80 == 0 {
            numbers.push(std::mem::take(&mut number));
        }
    }
    // The first two arcs are encoded as one number.
    let both = *numbers.first()?;
    let first = (both / 40).min(2);
    let numbers = [first, both - 40 * first]
        .into_iter()
        .chain(numbers.into_iter().skip(1));
    let numbers: Vec<String> = numbers.map(|number| number.to_string()).collect();
    Some(numbers.join("."))
}

/// Returns the value if it has a string type. Java decodes all of these types as UTF-8.
fn text(value: Element<'_>) -> Option<String> {
    const UTF8: u8 = 12;
    const PRINTABLE: u8 = 19;
    const TELETEX: u8 = 20;
    const IA5: u8 = 22;
    const GENERAL: u8 = 27;
    const BMP: u8 = 30;
    let types = [UTF8, PRINTABLE, TELETEX, IA5, GENERAL, BMP];
    let has_text = types.contains(&value.tag);
    has_text.then(|| String::from_utf8_lossy(value.value).into_owned())
}

fn escaped(text: &str) -> String {
    let is_blank = |c: char| matches!(c, ' ' | '\r');
    let begin = text.len() - text.trim_start_matches(is_blank).len();
    let end = text.trim_end_matches(is_blank).len();
    let mut escaped = String::with_capacity(text.len());
    for (at, c) in text.char_indices() {
        match c {
            '\0' => escaped.push_str("\\00"),
            ',' | '=' | '+' | '<' | '>' | '#' | ';' | '"' | '\\' => escaped.extend(['\\', c]),
            _ if at < begin || at >= end => escaped.extend(['\\', c]),
            _ => escaped.push(c),
        }
    }
    escaped
}

#[cfg(test)]
mod tests {
    use super::*;

    /// DER-encoded names, and the output of `new X500Principal(der).getName()` on Java 17.
    const NAMES: [(&str, &str); 24] = [
        ("3011310f300d06035504030c06636c69656e74", "CN=client"),
        (
            "30818a310b3009060355040613024445310b300906035504080c024245310f300d06035504070c064265726c696e310c300a060355040a0c034f7267310d300b060355040b0c04556e6974310c300a06035504090c0361203131133011060a0992268993f22c6401191603636f6d3111300f060a0992268993f22c6401010c0175310a300806035504030c0161",
            "CN=a,UID=u,DC=com,STREET=a 1,OU=Unit,O=Org,L=Berlin,ST=BE,C=DE",
        ),
        (
            "3022310a300806035504030c01613114301206092a864886f70d01090116056140622e63",
            "1.2.840.113549.1.9.1=#16056140622e63,CN=a",
        ),
        (
            "301e311c301a06035504030c13612c622b6322645c653c663e673b683d69236a",
            "CN=a\u{5c},b\u{5c}+c\u{5c}\u{22}d\u{5c}\u{5c}e\u{5c}<f\u{5c}>g\u{5c};h\u{5c}=i\u{5c}#j",
        ),
        (
            "301e311c301a06035504030c1320206c6561642020696e2020747261696c2020",
            "CN=\u{5c} \u{5c} lead  in  trail\u{5c} \u{5c} ",
        ),
        ("300d310b300906035504030c022378", "CN=\u{5c}#x"),
        (
            "30143112301006035504030c09c3bce69db1f09fa680",
            "CN=\u{fc}\u{6771}\u{1f980}",
        ),
        (
            "300f310d300b06035504031e0400410042",
            "CN=\u{5c}00A\u{5c}00B",
        ),
        (
            "30133111300f06035504031c080000004100000042",
            "CN=#1c080000004100000042",
        ),
        ("300c310a300806035504031401e4", "CN=\u{fffd}"),
        (
            "301d311b300806035504030c0162300f060a0992268993f22c6401010c0161",
            "CN=b+UID=a",
        ),
        (
            "3034310b3009060355040513023132310b3009060355040c0c024472310c300a060355042a0c03457665310a300806035504040c0178",
            "2.5.4.4=#0c0178,2.5.4.42=#0c03457665,2.5.4.12=#0c024472,2.5.4.5=#13023132",
        ),
        (
            "301e3110300e06092b06010401868d1f010c0179310a300806038837030c017a",
            "2.999.3=#0c017a,1.3.6.1.4.1.99999.1=#0c0179",
        ),
        ("300b3109300706035504030c00", "CN="),
        ("300e310c300a06035504030c03610062", "CN=a\u{5c}00b"),
        ("300c310a30080603550403020105", "CN=#020105"),
        (
            "3010310e300c06035504030c050d0a09610a",
            "CN=\u{5c}\u{d}\u{a}\u{9}a\u{a}",
        ),
        (
            "301a310a300806035504030c0161310c300a06035504030c03202020",
            "CN=\u{5c} \u{5c} \u{5c} ,CN=a",
        ),
        (
            "30223120301e06035504030c177e5e60212425267c7b7d5b5d405f2a2f3a3f2e2d272829",
            "CN=~^`!$%&|{}[]@_*/:?.-'()",
        ),
        ("3000", ""),
        ("300c310a30080603550403120178", "CN=#120178"),
        ("300c310a300806035504031b0178", "CN=x"),
        ("300c310a300806035504031a0178", "CN=#1a0178"),
        ("300d310b300906035504030c02c3a9", "CN=\u{e9}"),
    ];

    fn bytes(hex: &str) -> Vec<u8> {
        let digit = |at: usize| u8::from_str_radix(&hex[at..at + 2], 16).unwrap();
        (0..hex.len()).step_by(2).map(digit).collect()
    }

    fn element(tag: u8, parts: &[&[u8]]) -> Vec<u8> {
        let content = parts.concat();
        let length = u16::try_from(content.len()).unwrap().to_be_bytes();
        [&[tag, 0x82, length[0], length[1]], &content[..]].concat()
    }

    /// Builds a certificate with just enough structure for `subject_of`.
    fn certificate(version: &[u8], subject: &[u8]) -> Vec<u8> {
        let other = element(tag::SEQUENCE, &[]);
        let serial = [0x02, 0x01, 0x07];
        let signed = [version, &serial, &other, &other, &other, subject, &other];
        element(
            tag::SEQUENCE,
            &[
                &element(tag::SEQUENCE, &signed),
                &other,
                &[0x03, 0x01, 0x00],
            ],
        )
    }

    #[test]
    fn a_subject_is_printed_as_java_prints_it() {
        for (der, name) in NAMES {
            let subject = bytes(der);
            for version in [&[][..], &[tag::context(0), 0x03, 0x02, 0x01, 0x02]] {
                let found = subject_of(&certificate(version, &subject));
                assert_eq!(found.as_deref(), Some(name), "{der}");
            }
        }
    }

    #[test]
    fn subject_of_rejects_truncated_and_malformed_certificates() {
        let whole = certificate(&[], &bytes(NAMES[1].0));
        for end in 0..whole.len() {
            assert_eq!(subject_of(&whole[..end]), None, "{end} bytes");
        }
        assert_eq!(subject_of(&[&whole[..], &[0]].concat()), None);
        assert_eq!(subject_of(&[0x30, 0x84, 0xff, 0xff, 0xff, 0xff]), None);
    }
}
