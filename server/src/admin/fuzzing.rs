//! The fuzz target for the query strings of the admin and metrics ports.

use super::commands::Query;
use super::metrics::prometheus::Wanted;
use super::{history, limits, sessions};
use crate::traffic::limits::Policy;

/// Passes `text` to each parser of queries, and returns true if one of them accepts it.
///
/// # Panics
///
/// If a limit that was set cannot be stored, set again or removed.
pub fn query(text: &str) -> bool {
    let query = Query::new(Some(text));
    let mut policy = Policy::default();
    let sets_limits = limits::set(&mut policy, &query).is_ok();
    if sets_limits && policy != Policy::default() {
        let stored = policy.encode();
        assert!(Policy::is_understood(&stored));
        let mut again = Policy::decode(&stored).expect("it was encoded");
        limits::set(&mut again, &query).expect("it was accepted before");
        assert_eq!(again, policy);
        limits::remove(&mut again, &query).expect("the scope has a limit");
        assert_eq!(again, Policy::default());
    }
    [
        sets_limits,
        limits::enforce_quotas(&mut policy, &query).is_ok(),
        history::fuzzing(&query),
        query.value("session").and_then(sessions::parse).is_some(),
        Wanted::by(Some(text)) != Wanted::default(),
    ]
    .contains(&true)
}
