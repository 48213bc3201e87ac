//! Certificate policies: whether a path has one where an authority demands it (RFC 5280, section 6.1).
//!
//! Any policy will do here, as in ZooKeeper. So of the tree in the RFC only the last row is kept.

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

/// How many more certificates may come before a rule counts; `None`: it never does.
type Countdown = Option<u32>;

#[derive(Debug)]
struct State<'a> {
    /// Those that the next certificate may have. Empty: there is no policy for the path.
    expected: BTreeSet<&'a [u8]>,
    demanded: Countdown,
    mapping_ends: Countdown,
    any_ends: Countdown,
}

/// Whether the policies of a path are in order, from the certificate below the trusted one to the last. Where nothing about
/// them is critical, they may be passed over, as other libraries do it.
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

    /// Keeps the policies that the certificate has, too.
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

    /// Has the names of another authority stand for its own.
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

    /// Takes the rules for those that follow.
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

/// `digits` are those of a number.
fn sooner(countdown: &mut Countdown, digits: Option<&[u8]>) -> Result<(), Malformed> {
    let Some(digits) = digits else {
        return Ok(());
    };
    let number = match digits {
        [] => return Err(Malformed),
        [digit @ 0..=0x7f] => u32::from(*digit),
        // No path is as long.
        _ => u32::MAX,
    };
    *countdown = Some(countdown.map_or(number, |left| left.min(number)));
    Ok(())
}
