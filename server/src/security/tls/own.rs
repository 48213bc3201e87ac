//! Whether others believe what this server shows. It looks itself, as they would tell nobody but their own logs.

use quorate_certificates::{Certificate, Purpose};
use tokio_rustls::rustls::pki_types::CertificateDer;

use super::error::StoreFault;
use super::peers::is_for_one_of;
use crate::config::{ClientAuth, TlsPortSettings};
use crate::system::network::host_of;

/// Where others look for this server, each a `host:port`. None: nobody knows.
pub(crate) type Addresses = Box<dyn Fn() -> Vec<String> + Send + Sync>;

/// This server's certificate.
pub(super) struct Own {
    certificate: CertificateDer<'static>,
    /// It is itself in the trust store, where it is believed whatever it is for.
    is_trusted: bool,
    /// It is all there is in the trust store, and may sign no others.
    is_alone: bool,
}

impl Own {
    pub(super) fn new(
        certificate: CertificateDer<'static>,
        trusted: &[CertificateDer<'_>],
    ) -> Self {
        let is_authority = Certificate::parse(&certificate).is_ok_and(|it| it.is_authority());
        Self {
            is_trusted: trusted.contains(&certificate),
            is_alone: !is_authority
                && !trusted.is_empty()
                && trusted.iter().all(|it| *it == certificate),
            certificate,
        }
    }

    /// Whether it was named as the trust store, so that clients with a certificate of their own are refused. Servers may
    /// have one together.
    pub(super) fn is_taken_for_an_authority(&self, settings: &TlsPortSettings) -> bool {
        self.is_alone && !settings.is_for_peers() && settings.client_auth != ClientAuth::None
    }

    /// Why others refuse it, whatever the time is. Only servers are known to ask for the host.
    pub(super) fn fault(
        &self,
        settings: &TlsPortSettings,
        addresses: &[String],
    ) -> Option<StoreFault> {
        let certificate = Certificate::parse(&self.certificate).ok()?;
        // What nobody else has signed can only be believed by having it.
        let is_trusted = self.is_trusted || certificate.issuer == certificate.subject;
        if !is_trusted && certificate.is_for(Purpose::Server) == Ok(false) {
            return Some(StoreFault::NotForServers);
        }
        let is_asked = settings.is_for_peers() && settings.hostname_verification;
        wrong_host(&self.certificate, addresses).filter(|_| is_asked)
    }
}

/// Returns the fault if `addresses` are known and `certificate` is valid for none of them.
pub(super) fn wrong_host(
    certificate: &CertificateDer<'_>,
    addresses: &[String],
) -> Option<StoreFault> {
    if addresses.is_empty() || is_for_one_of(certificate, addresses) {
        return None;
    }
    let hosts = addresses.iter().map(|address| host_of(address).to_owned());
    Some(StoreFault::WrongHost {
        hosts: hosts.collect(),
        has: Certificate::parse(certificate).ok()?.hosts(),
    })
}
