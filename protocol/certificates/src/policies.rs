//! Certificate policies: checks that a path has a valid policy if a CA requires one (RFC 5280,
//! section 6.1).
//!
//! As in ZooKeeper, any policy is acceptable, so only the deepest level of the RFC's policy tree is
//! kept.

use std::collections::BTreeSet;

use crate::certificate::{Certificate, extension};
use crate::der::{Malformed, Reader, tag};
use crate::names::are_same;

/// `anyPolicy`, 2.5.29.32.0.
const ANY: &[u8] = &[0x55, 0x1d, 32, 0];

const EXTENSIONS: [&[u8]; 4] = [
    extension::POLICIES,
    extension::POLICY_MAPPINGS,
    extension::POLICY_CONSTRAINTS,
    extension::INHIBIT_ANY_POLICY,
];

/// The number of certificates left before a constraint takes effect, or `None` if it never does.
type Countdown = Option<u32>;

#[derive(Debug)]
struct State<'a> {
    /// The policies that the next certificate may assert. Empty if the path has no valid policy.
    expected: BTreeSet<&'a [u8]>,
    demanded: Countdown,
    mapping_ends: Countdown,
    any_ends: Countdown,
}

/// Returns true if `path` satisfies its policy constraints. `path` runs from the certificate below
/// the trusted one to the leaf. As in other libraries, policies are ignored unless a policy
/// extension is critical.
pub(crate) fn are_in_order(path: &[Certificate<'_>]) -> Result<bool, Malformed> {
    let is_critical = |it: &Certificate<'_>| EXTENSIONS.iter().any(|id| it.critical(id).is_some());
    if !path.iter().any(is_critical) {
        return Ok(true);
    }
    let mut state = State {
        expected: [ANY].into(),
        demanded: None,
        mapping_ends: None,
        any_ends: None,
    };
    for (at, certificate) in path.iter().enumerate() {
        let is_last = at + 1 == path.len();
        let counts = is_last || !are_same(certificate.subject, certificate.issuer);
        state.take(certificate, counts)?;
        if state.is_broken() {
            return Ok(false);
        }
        if !is_last {
            state.map(certificate)?;
        }
        if counts {
            for countdown in [
                &mut state.demanded,
                &mut state.mapping_ends,
                &mut state.any_ends,
            ] {
                *countdown = countdown.map(|left| left.saturating_sub(1));
            }
        }
        state.constrain(certificate)?;
    }
    Ok(!state.is_broken())
}

impl<'a> State<'a> {
    fn is_broken(&self) -> bool {
        self.demanded == Some(0) && self.expected.is_empty()
    }

    /// Intersects the expected policies with those that the certificate asserts.
    fn take(&mut self, certificate: &Certificate<'a>, counts: bool) -> Result<(), Malformed> {
        let mut kept = BTreeSet::new();
        let policies = certificate.sequence(extension::POLICIES)?;
        for policy in policies.each(|it| it.enter(tag::SEQUENCE)?.take(tag::OID))? {
            if policy != ANY && (self.expected.contains(policy) || self.expected.contains(ANY)) {
                kept.insert(policy);
            } else if policy == ANY && (self.any_ends != Some(0) || !counts) {
                kept.extend(&self.expected);
            }
        }
        self.expected = kept;
        Ok(())
    }

    /// Applies the certificate's policy mappings, which replace issuer policies with subject
    /// policies.
    fn map(&mut self, certificate: &Certificate<'a>) -> Result<(), Malformed> {
        let before = self.expected.clone();
        let mut mappings = certificate.sequence(extension::POLICY_MAPPINGS)?;
        let mut mapped = BTreeSet::new();
        while !mappings.is_empty() {
            let mut mapping = mappings.enter(tag::SEQUENCE)?;
            let (own, others) = (mapping.take(tag::OID)?, mapping.take(tag::OID)?);
            if own == ANY || others == ANY {
                return Err(Malformed);
            }
            self.expected.remove(own);
            if self.mapping_ends != Some(0) && (before.contains(own) || before.contains(ANY)) {
                mapped.insert(others);
            }
        }
        self.expected.extend(mapped);
        Ok(())
    }

    /// Applies the certificate's policy constraints to the rest of the path.
    fn constrain(&mut self, certificate: &Certificate<'a>) -> Result<(), Malformed> {
        let mut constraints = certificate.sequence(extension::POLICY_CONSTRAINTS)?;
        let demanded = constraints.take_if(tag::context_bytes(0))?;
        let mapping_ends = constraints.take_if(tag::context_bytes(1))?;
        sooner(&mut self.demanded, demanded)?;
        sooner(&mut self.mapping_ends, mapping_ends)?;
        if let Some(skipped) = certificate.extension(extension::INHIBIT_ANY_POLICY) {
            let skipped = Reader::new(skipped).take(tag::INTEGER)?;
            sooner(&mut self.any_ends, Some(skipped))?;
        }
        Ok(())
    }
}

/// Lowers `countdown` to the value of `digits`, the contents of a DER integer, if that is smaller.
fn sooner(countdown: &mut Countdown, digits: Option<&[u8]>) -> Result<(), Malformed> {
    let Some(digits) = digits else {
        return Ok(());
    };
    let number = match digits {
        [] => return Err(Malformed),
        [digit @ 0..=0x7f] => u32::from(*digit),
        // Longer than any path.
        _ => u32::MAX,
    };
    *countdown = Some(countdown.map_or(number, |left| left.min(number)));
    Ok(())
}
