//! Entry points for fuzzing: data and names that anybody may have written where recipes read. No
//! part of the public interface.
//!
//! Whatever is read is written again and says the same; a name that is taken apart is put together to
//! the same name; and an order is an order.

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

/// The data of a directory that says who holds a lock or leads.
///
/// # Panics
///
/// If a promise does not hold; the same goes for all functions here.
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

/// An instance of a service.
pub fn instance(data: &[u8]) {
    registry::fuzzing(data);
}

/// All other JSON: the marks of all recipes, the limit of a semaphore, and transactions.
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

/// A number, in each of its formats.
pub fn integer(data: &[u8]) {
    for layout in [Layout::Text, Layout::Bytes4, Layout::Bytes8] {
        if let Some(value) = layout.decode(data) {
            let written = layout.encode(value).expect("what was read can be written");
            assert_eq!(layout.decode(&written), Some(value));
        }
    }
}

/// Requests to a contender, which are the data of its znode.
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

/// The names of children, separated by slashes as no name can hold one: contenders of all libraries,
/// and items of queues.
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
    // Of two, one comes first.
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
