//! The validity periods and renewal deadlines of this server's certificates.
//!
//! cert-manager, certbot and Go's `autocert` renew when a third of a certificate's lifetime is left, the latter at most
//! 30 days before expiry. A certificate that is still in use somewhat later has missed its renewal.

use quorate_certificates::{Certificate, subject_of};
use tokio_rustls::rustls::pki_types::CertificateDer;

use super::error::StoreFault;

/// Renewal is overdue when less than `1 / PART` of the lifetime is left.
const PART: i64 = 4;
/// Caps that period, because operators who renew manually do not do so months before expiry.
const SECONDS_MAX: i64 = 21 * 24 * 60 * 60;

/// The validity periods of a certificate and its chain to a CA. Times are seconds since 1970.
#[derive(Debug)]
pub(super) struct Lives {
    /// This server's certificate comes first.
    chain: Vec<Life>,
    /// How many candidates for this server's certificate the store contains.
    choices: usize,
}

#[derive(Debug)]
struct Life {
    subject: String,
    begins_at: i64,
    expires_at: i64,
}

impl Life {
    fn renewal_due_at(&self) -> i64 {
        let life = self.expires_at.saturating_sub(self.begins_at);
        self.expires_at - (life / PART).min(SECONDS_MAX)
    }
}

impl Lives {
    pub(super) fn new(chain: &[CertificateDer<'_>], choices: usize) -> Result<Self, StoreFault> {
        let life = |certificate| {
            let fields = Certificate::parse(certificate).map_err(|_| StoreFault::BadCertificate)?;
            Ok(Life {
                subject: subject_of(certificate).unwrap_or_default(),
                begins_at: fields.not_before,
                expires_at: fields.not_after,
            })
        };
        let chain = chain.iter().map(|certificate| life(certificate));
        Ok(Self {
            chain: chain.collect::<Result<_, StoreFault>>()?,
            choices,
        })
    }

    /// Returns the earliest expiry in the chain.
    pub(super) fn expires_at(&self) -> Option<i64> {
        self.chain.iter().map(|life| life.expires_at).min()
    }

    /// Returns the earliest renewal deadline in the chain.
    pub(super) fn renewal_due_at(&self) -> Option<i64> {
        self.chain.iter().map(Life::renewal_due_at).min()
    }

    /// Returns a fault if this server's certificate has expired or is not yet valid.
    pub(super) fn fault(&self, now: i64) -> Option<StoreFault> {
        let own = self.chain.first()?;
        if now > own.expires_at {
            let seconds = now - own.expires_at;
            Some(match self.choices {
                0 | 1 => StoreFault::Expired { seconds },
                certificates => StoreFault::AllExpired {
                    certificates,
                    seconds,
                },
            })
        } else if now < own.begins_at {
            let seconds = own.begins_at - now;
            Some(StoreFault::NotYetValid { seconds })
        } else {
            None
        }
    }

    /// Like `fault`, but also reports a certificate in the chain whose renewal is overdue.
    pub(super) fn warning(&self, now: i64) -> Option<StoreFault> {
        let overdue = self.chain.iter().filter(|life| now > life.renewal_due_at());
        let soonest = || {
            let life = overdue.min_by_key(|life| life.expires_at)?;
            Some(StoreFault::ExpiresSoon {
                subject: life.subject.clone(),
                seconds: (life.expires_at - now).max(0),
            })
        };
        self.fault(now).or_else(soonest)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY: i64 = 24 * 60 * 60;

    #[test]
    fn renewal_is_due_a_quarter_lifetime_but_at_most_three_weeks_before_expiry() {
        for (days, left) in [(1, DAY / 4), (8, 2 * DAY), (90, 21 * DAY), (3650, 21 * DAY)] {
            let life = |subject: &str, days| Life {
                subject: subject.to_owned(),
                begins_at: 0,
                expires_at: days * DAY,
            };
            let lives = Lives {
                chain: vec![life("CN=zk1", days), life("CN=ca", 36500)],
                choices: 1,
            };
            let due = days * DAY - left;
            assert_eq!(lives.renewal_due_at(), Some(due), "{days} days");
            assert!(lives.warning(due).is_none(), "{days} days");
            let warning = lives.warning(due + 1).expect("it is overdue").to_string();
            assert!(warning.contains("CN=zk1") && warning.contains("expires"));
        }
    }
}
