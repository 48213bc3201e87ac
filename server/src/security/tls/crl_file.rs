//! Reads a file of certificate revocation lists: one list in DER, or any number in PEM. It is read whole or refused.

use std::path::Path;

use quorate_certificates::internal::{Pem, RevocationList};
use tokio_rustls::rustls::pki_types::pem::PemObject as _;
use tokio_rustls::rustls::pki_types::{CertificateDer, CertificateRevocationListDer};

use super::error::StoreFault;
use super::store;

const QUOTED_CHARS_MAX: usize = 40;
/// How OpenSSL begins its description of the section that follows.
const HEADINGS: [&str; 3] = [
    "Certificate Revocation List",
    "Certificate:",
    "Bag Attributes",
];
/// The lines of such a description that are not indented, and the single fields that OpenSSL can print.
const FIELDS: [&str; 11] = [
    "revoked certificates",
    "no revoked certificates",
    "key attributes",
    "issuer",
    "subject",
    "serial",
    "lastupdate",
    "nextupdate",
    "crlnumber",
    "notbefore",
    "notafter",
];

/// The contents of the file.
#[derive(Default)]
pub(super) struct CrlFile {
    pub(super) lists: Vec<RevocationList>,
    pub(super) certificates: Vec<CertificateDer<'static>>,
    /// The number of certificates and keys.
    pub(super) other_sections: usize,
    /// Set if the file has text that may be a comment, or may stand in for a list.
    pub(super) warning: Option<String>,
}

/// `lists_before` is the number of lists in the version of the file that is in effect.
pub(super) fn read(path: &Path, lists_before: usize) -> Result<CrlFile, String> {
    let (bytes, _) = store::read(path).map_err(|fault| match fault {
        StoreFault::TooLong { limit_bytes } => format!("is larger than {limit_bytes} bytes"),
        fault => fault.to_string(),
    })?;
    parse(&bytes, lists_before)
}

fn parse(bytes: &[u8], lists_before: usize) -> Result<CrlFile, String> {
    let kind = "revocation list";
    let damaged = || StoreFault::Damaged { kind }.to_string();
    if let Ok(list) = RevocationList::parse(bytes) {
        return Ok(CrlFile {
            lists: vec![list],
            ..CrlFile::default()
        });
    }
    let pem = Pem::new(bytes);
    let lists = CertificateRevocationListDer::pem_slice_iter(pem.text.as_bytes());
    let lists = lists
        .collect::<Result<Vec<_>, _>>()
        .map_err(|_| damaged())?;
    // A section with any other label might hold a list.
    let is_harmless = |label: &&String| label.ends_with("CERTIFICATE") || label.ends_with("KEY");
    let harmless = pem.labels.iter().filter(is_harmless).count();
    if lists.is_empty() || !pem.is_whole || lists.len() + harmless != pem.labels.len() {
        return Err(damaged());
    }
    let mut warning = None;
    for line in unexplained_lines(&pem.text) {
        let quoted: String = line.chars().take(QUOTED_CHARS_MAX).collect();
        let text = format!(
            "the text {quoted:?} belongs to no revocation list, so a list may be missing: download it again, or begin \
             that line with # if it is a comment"
        );
        // Any other text may be a comment, and must not stop a server.
        if lists.len() < lists_before || is_failed_download(line.trim()) {
            return Err(text);
        }
        warning.get_or_insert(text);
    }
    let lists = lists
        .iter()
        .map(|list| RevocationList::parse(list).map_err(|_| damaged()));
    Ok(CrlFile {
        lists: lists.collect::<Result<_, _>>()?,
        certificates: CertificateDer::pem_slice_iter(pem.text.as_bytes())
            .map_while(Result::ok)
            .collect(),
        other_sections: harmless,
        warning,
    })
}

/// Returns true for the beginning of an error page or of a marker, and for a description without its list.
fn is_failed_download(line: &str) -> bool {
    let status = line.split([' ', ':']).next().and_then(|it| it.parse().ok());
    status.is_some_and(|status: u16| (400..600).contains(&status))
        || line.starts_with(['<', '{'])
        || line.bytes().all(|byte| byte == b'-')
        || line.starts_with(HEADINGS[0])
}

/// Returns the lines outside the sections that are neither comments nor OpenSSL's description of the next section.
fn unexplained_lines(text: &str) -> Vec<&str> {
    let (mut unexplained, mut is_inside, mut heading) = (Vec::new(), false, None);
    for line in text.lines() {
        let words = line.trim_end_matches('\u{1a}').trim();
        let is_marker = |kind| {
            line.strip_prefix("-----")
                .is_some_and(|it| it.starts_with(kind))
        };
        if is_inside || is_marker("BEGIN ") {
            (is_inside, heading) = (!is_marker("END "), None);
        } else if HEADINGS.iter().any(|it| line.starts_with(it)) {
            unexplained.extend(heading.replace(line));
        } else {
            let is_rule = words.len() > "-----".len() && !words.contains(char::is_alphanumeric);
            let is_field = FIELDS
                .iter()
                .any(|it| words.to_ascii_lowercase().starts_with(it));
            let is_detail = heading.is_some() && line.starts_with([' ', '\t']);
            if !(words.is_empty() || words.starts_with('#') || is_rule || is_field || is_detail) {
                unexplained.push(line);
            }
        }
    }
    unexplained.extend(heading);
    unexplained
}
