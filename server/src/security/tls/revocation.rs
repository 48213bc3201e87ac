//! Reads a file of certificate revocation lists: one list in DER, or any number in PEM. It is read whole or refused.

use quorate_certificates::internal::Pem;
use quorate_certificates::{Restrictions, Revoked};
use tokio_rustls::rustls::pki_types::CertificateRevocationListDer;
use tokio_rustls::rustls::pki_types::pem::PemObject as _;

use super::error::{StoreFault, TlsError};
use super::store;
use crate::config::TlsPortSettings;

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

/// What is known about the file that is in effect.
#[derive(Debug, Default)]
pub(super) struct Loaded {
    lists: usize,
    /// Set if the file has text that may be a comment, or may stand in for a list.
    pub(super) warning: Option<String>,
}

/// Puts the file of `settings`, if any, into effect in place of `loaded`. Returns true if its lists have changed.
pub(super) fn load(
    settings: &TlsPortSettings,
    restrictions: &Restrictions,
    loaded: &mut Loaded,
) -> Result<bool, TlsError> {
    let Some(path) = &settings.crl_file else {
        return Ok(false);
    };
    let read = store::read(path).map_err(|fault| match fault {
        StoreFault::TooLong { limit_bytes } => format!("is larger than {limit_bytes} bytes"),
        fault => fault.to_string(),
    });
    let parsed = read.and_then(|(bytes, _)| parse(&bytes, loaded.lists));
    let (revoked, mut found) = parsed.map_err(|reason| {
        // `TlsError` is released without a variant for this file.
        let reason = format!("crlFile: {}: {reason}", path.display());
        let error = Box::<dyn std::error::Error + Send + Sync>::from(reason);
        let source = tokio_rustls::rustls::OtherError(error.into()).into();
        TlsError::Refused {
            port: settings.port,
            source,
        }
    })?;
    let located = |text| format!("{}crlFile: {}: {text}", settings.prefix(), path.display());
    found.warning = found.warning.map(located);
    if let Some(warning) = found
        .warning
        .as_ref()
        .filter(|_| found.warning != loaded.warning)
    {
        tracing::warn!("{warning}");
    }
    *loaded = found;
    Ok(restrictions.set_revoked(revoked))
}

fn parse(bytes: &[u8], lists_before: usize) -> Result<(Revoked, Loaded), String> {
    let kind = "revocation list";
    let damaged = || StoreFault::Damaged { kind }.to_string();
    let mut revoked = Revoked::default();
    if revoked.add(bytes).is_ok() {
        let (lists, warning) = (1, None);
        return Ok((revoked, Loaded { lists, warning }));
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
        // Any other text has always been accepted as a comment, and must not stop a server.
        if lists.len() < lists_before || is_failed_download(line.trim()) {
            return Err(text);
        }
        warning.get_or_insert(text);
    }
    for list in &lists {
        revoked.add(list).map_err(|_| damaged())?;
    }
    let lists = lists.len();
    Ok((revoked, Loaded { lists, warning }))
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
