//! Reads a file of certificate revocation lists: one list in DER, or any number in PEM.

use quorate_certificates::{Restrictions, Revoked};
use tokio_rustls::rustls::pki_types::CertificateRevocationListDer;
use tokio_rustls::rustls::pki_types::pem::PemObject as _;

use super::error::{StoreFault, TlsError};
use super::store;
use crate::config::TlsPortSettings;

/// Puts the file of `settings`, if any, into effect. Returns true if its lists have changed.
pub(super) fn load(
    settings: &TlsPortSettings,
    restrictions: &Restrictions,
) -> Result<bool, TlsError> {
    let Some(path) = &settings.crl_file else {
        return Ok(false);
    };
    let revoked = store::read(path).and_then(|(bytes, _)| parse(&bytes));
    let revoked = revoked.map_err(|fault| {
        let reason = match fault {
            StoreFault::TooLong { limit_bytes } => format!("is larger than {limit_bytes} bytes"),
            fault => fault.to_string(),
        };
        // `TlsError` is released without a variant for this file.
        let reason = format!("crlFile: {}: {reason}", path.display());
        let error = Box::<dyn std::error::Error + Send + Sync>::from(reason);
        let source = tokio_rustls::rustls::OtherError(error.into()).into();
        TlsError::Refused {
            port: settings.port,
            source,
        }
    })?;
    Ok(restrictions.set_revoked(revoked))
}

fn parse(bytes: &[u8]) -> Result<Revoked, StoreFault> {
    let damaged = || StoreFault::Damaged {
        kind: "revocation list",
    };
    let mut revoked = Revoked::default();
    if revoked.add(bytes).is_ok() {
        return Ok(revoked);
    }
    let lists: Result<Vec<_>, _> = CertificateRevocationListDer::pem_slice_iter(bytes).collect();
    let lists = lists.ok().filter(|lists| !lists.is_empty());
    for list in lists.ok_or_else(damaged)? {
        revoked.add(&list).map_err(|_| damaged())?;
    }
    Ok(revoked)
}
