//! Fuzzing entry points for the znode data and names that recipes read, which any client may have
//! written. Not part of the public API.
//!
//! The checked properties are that decoded data and parsed names survive a round trip, and that
//! orderings are consistent.

use crate::barrier::two_phase_commit;
use crate::lock::layout::mark::{is_curators, is_ours};
use crate::lock::layout::naming::{Child, Parsed};
use crate::lock::layout::record::Record;
use crate::lock::layout::request;
use crate::lock::wait_queue::permits;
use crate::membership::registry;
use crate::queue::item_name::{self, Style};
use crate::shared::directory::{self, Kind};
use crate::shared::mark;
use crate::value::integer::Layout;

/// Fuzzes the record in a lock or election directory, which names the holder.
///
/// # Panics
///
/// Panics if a property is violated, as do all functions in this module.
pub fn record(data: &[u8]) {
    let record = Record::parse(Kind::Election, data);
    let written = record.to_bytes();
    assert_eq!(Record::parse(Kind::Election, &written), record);
    assert_eq!(directory::owner(&written), Some(record.recipe));
    let _ = (
        record.token(quorate_client::Zxid(i64::MIN)),
        record.is_taken(),
    );
}

/// Fuzzes the JSON of a service instance.
pub fn instance(data: &[u8]) {
    registry::fuzzing(data);
}

/// Fuzzes all other JSON: recipe marks, semaphore limits and transaction records.
pub fn marks(data: &[u8]) {
    let owner = directory::owner(data);
    let refused = directory::refuse_strangers("/a", data, Kind::Lock);
    assert_eq!(
        refused.is_ok(),
        owner == Some(Kind::Lock) || data.is_empty()
    );
    permits::fuzzing(data);
    two_phase_commit::fuzzing(data);
}

/// Fuzzes the decoding of an integer in each of its formats.
pub fn integer(data: &[u8]) {
    for layout in [Layout::Text, Layout::Bytes4, Layout::Bytes8] {
        if let Some(value) = layout.decode(data) {
            let written = layout.encode(value).expect("what was read can be written");
            assert_eq!(layout.decode(&written), Some(value));
        }
    }
}

/// Fuzzes revocation and transfer requests, which are stored as the data of a contender's znode.
pub fn revocation(data: &[u8]) {
    let asked = [
        request::revoked(data).is_some(),
        request::transferred(data).is_some(),
        request::takes_over_from(data).is_some(),
    ];
    assert!(asked.into_iter().filter(|asked| *asked).count() <= 1);
    if asked.contains(&true) {
        let text = std::str::from_utf8(data).expect("words are text");
        assert!(request::is_asked(text));
    }
    if let Some(to) = request::transferred(data) {
        assert_eq!(request::transfer(&to).as_bytes(), data);
    }
    if let Some(leader) = request::takes_over_from(data) {
        assert_eq!(request::take_over(&leader).as_bytes(), data);
    }
}

/// Fuzzes the child names of lock contenders from all libraries and of queue items. Names in `text`
/// are separated by slashes, which no name can contain.
pub fn names(text: &str) {
    let names: Vec<&str> = text.split('/').take(16).collect();
    let mut contenders = Vec::new();
    for name in &names {
        let _ = (mark::is_mark(name), is_ours(name));
        let _ = (is_curators(name), Child::of(name));
        if let Some(parsed) = Parsed::of(name) {
            let again = parsed.renumbered(name, parsed.number);
            let read = Parsed::of(&again).expect("renumbered it is a contender still");
            assert_eq!((read.number, read.role), (parsed.number, parsed.role));
            let _ = parsed.other_recipe(Kind::Lock);
            contenders.push(parsed.number);
        }
    }
    // The order is antisymmetric, except for numbers exactly half the range apart.
    for one in &contenders {
        for other in &contenders {
            let both = one.comes_before(*other) && other.comes_before(*one);
            assert!(!both || one.distance_from(*other) == i32::MIN);
        }
    }
    for style in [Style::Plain, Style::Priority, Style::Time] {
        let mut entries: Vec<_> = names.iter().filter_map(|name| style.parse(name)).collect();
        item_name::order(&mut entries);
        assert!(entries.is_sorted_by_key(|entry| entry.rank));
        for entry in &entries {
            assert!(names.contains(&&*entry.name));
        }
    }
}
