//! Contender znode names, in this and other libraries, and their order.
//!
//! A contender is an ephemeral sequential child of the recipe's directory. Each library names and
//! sorts contenders in its own way, so mutual exclusion across languages depends on names. We wait
//! for any child that is named in the style of a known library; whether that library waits for us
//! depends on the [`Naming`] that we choose. Any other numbered child may be a contender from an
//! unknown library: see [`Child`].

use crate::lock::layout::mark::{is_hexadecimal, split_mark};
use crate::lock::layout::{companion, latch_key};
use crate::shared::directory::Kind;
use crate::shared::mark::is_mark;
use crate::shared::sequence::Number;

/// The naming scheme for contender znodes, which determines the other libraries that can share a
/// lock.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Naming {
    /// Curator `InterProcessMutex` names (`_c_…-lock-0000000007`). Mutually exclusive with Curator,
    /// go-zookeeper, and ZooKeeper's own Java (`WriteLock`) and C recipes.
    ///
    /// A stock kazoo `Lock` does not see these names. Pass it `extra_lock_patterns=["-lock-"]`, or
    /// subclass it with both `_NODE_NAME = "-lock-"` and `_EXCLUDE_NAMES = ["-lock-"]`; such a
    /// subclass is also mutually exclusive with Curator. A subclass that sets only `_NODE_NAME`
    /// provides no exclusion at all.
    Curator,
    /// kazoo `Lock` names (`_c_…-__lock__0000000007`). Mutually exclusive with kazoo and
    /// go-zookeeper. Curator and ZooKeeper's own recipes do not wait for these contenders.
    Kazoo,
    /// The names of `WriteLock` in ZooKeeper's Java recipes (`_c_…-x-<session>-0000000007`).
    /// Mutually exclusive only with that recipe and the C recipe. go-zookeeper's lock fails if it
    /// finds such a name.
    JavaRecipe,
    /// Curator's names, and a second znode with kazoo's. Mutually exclusive with Curator, kazoo, go-zookeeper, and ZooKeeper's
    /// own Java and C recipes.
    #[default]
    Universal,
}

/// The kind of access that a contender requests, as inferred from its name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Role {
    /// Exclusive access.
    Exclusive,
    /// Access shared with other readers.
    Shared,
    /// Leadership in an election.
    Lead,
    /// One of a semaphore's permits.
    Permit,
}

/// The text between the client's mark and the sequence number, and the role that it denotes. The
/// first match wins.
const PATTERNS: [(&str, Role); 9] = [
    ("__rlock__", Role::Shared),
    ("__READ__", Role::Shared),
    ("__lock__", Role::Exclusive),
    ("__WRIT__", Role::Exclusive),
    ("latch-", Role::Lead),
    ("lock-", Role::Exclusive),
    ("lease-", Role::Permit),
    ("n_", Role::Lead),
    // ZooKeeper's own recipes: `x-<session>-`.
    ("x-", Role::Exclusive),
];

/// Follows the mark in the names of a semaphore's contenders, under both `locks` and `leases`, to
/// signal that several may request permits concurrently: see [`Semaphore`](crate::Semaphore).
/// Earlier versions and Curator treat such names as ordinary ones.
const AHEAD: &str = "ahead-";

/// Returns true if the semaphore contender `name` lets others request permits concurrently.
pub(crate) fn goes_ahead(name: &str) -> bool {
    split_mark(name).is_some_and(|(_, rest)| rest.starts_with(AHEAD))
}

/// A child of the directory, classified by its name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Child {
    /// A contender from a known library.
    Contender(Parsed),
    /// Has a sequence number, like a contender, but matches no known pattern. If it is ephemeral,
    /// it may hold the lock.
    Numbered(Parsed),
    /// The directory for the leases of Curator's semaphores, such as `InterProcessSemaphoreMutex`.
    Leases,
    /// A holder from a recipe that does not queue, with a description for the error message.
    Other(&'static str),
    /// 32 hexadecimal digits: a holder of kazoo's `Semaphore` if it is ephemeral, or else a nested lock named after a hash.
    Hexadecimal,
    /// The second znode of a contender: see [`companion`].
    Companion,
    /// Not a contender.
    Stranger,
}

impl Child {
    pub(crate) fn of(name: &str) -> Self {
        if companion::is_companion(name) {
            return Self::Companion;
        }
        if let Some(parsed) = Parsed::of(name) {
            return Self::Contender(parsed);
        }
        match name {
            "leases" => return Self::Leases,
            "lease_holder" => return Self::Other("the lease of kazoo's NonBlockingLease"),
            _ if is_hexadecimal(name, 32) => return Self::Hexadecimal,
            _ => {}
        }
        // The end of an ID may look like a sequence number.
        match Parsed::of_unknown(name) {
            Some(parsed) if !is_mark(name) && !ends_in_uuid(name) => Self::Numbered(parsed),
            _ => Self::Stranger,
        }
    }
}

fn ends_in_uuid(name: &str) -> bool {
    let parts: Vec<&str> = name.rsplitn(5, '-').collect();
    let lengths = [12, 4, 4, 4];
    parts.len() == 5
        && (parts.iter().zip(lengths)).all(|(part, length)| is_hexadecimal(part, length))
}

/// A parsed contender name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Parsed {
    pub(crate) number: Number,
    pub(crate) role: Role,
    pattern: &'static str,
}

impl Parsed {
    /// Parses a child's name. Returns `None` unless it is a contender from a known library.
    pub(crate) fn of(name: &str) -> Option<Self> {
        let (head, digits) = split_number(name)?;
        let number = Number::parse(digits)?;
        let found = PATTERNS.iter().find(|(pattern, _)| match *pattern {
            "x-" => is_zookeepers(head),
            "n_" => head == "n_",
            "latch-" if latch_key::is_keyed(head) => true,
            // A name like `block-7` must not match. It contends only if it is ephemeral.
            "latch-" | "lock-" | "lease-" => head
                .strip_suffix(pattern)
                .is_some_and(|mark| !mark.ends_with(char::is_alphabetic)),
            _ => head.ends_with(pattern),
        });
        found.map(|&(pattern, role)| Self {
            number,
            role,
            pattern,
        })
    }

    /// Parses a numbered name that matches no pattern, assuming that it requests exclusive access.
    fn of_unknown(name: &str) -> Option<Self> {
        let (_, digits) = split_number(name)?;
        Some(Self {
            number: Number::parse(digits)?,
            role: Role::Exclusive,
            pattern: "",
        })
    }

    /// Returns `name` with its sequence number replaced by `number`.
    pub(crate) fn renumbered(&self, name: &str, number: Number) -> String {
        let head = split_number(name).map_or(name, |(head, _)| head);
        format!("{head}{}", number.digits())
    }

    /// Returns the recipe that this name implies, if that is unambiguous and differs from `wanted`.
    pub(crate) fn other_recipe(&self, wanted: Kind) -> Option<Kind> {
        let kind = match self.pattern {
            "latch-" | "n_" => Kind::Election,
            "__READ__" | "__WRIT__" | "__rlock__" => Kind::ReadWriteLock,
            "lease-" => Kind::Semaphore,
            _ => return None,
        };
        (kind != wanted).then_some(kind)
    }
}

/// Splits off the sequence number. Servers format it as `%010d`: ten characters, or eleven for the
/// longest wrapped numbers. The sign counts as a character, so -1000000000 is followed by
/// -999999999.
fn split_number(name: &str) -> Option<(&str, &str)> {
    let digits = name.bytes().rev().take_while(u8::is_ascii_digit).count();
    let unsigned = match digits {
        0..=8 => return None,
        // Nine digits are valid only after a minus sign.
        9 => name.len() - 9,
        // The server writes at most ten digits, so any before them belong to the name. A name like
        // `lock-` plus eleven digits therefore matches no pattern.
        _ => name.len() - 10,
    };
    // A hyphen is the number's sign if the text before it already ends with a pattern.
    match name[..unsigned].strip_suffix('-') {
        Some(head) if ends_a_pattern(head) => Some(name.split_at(head.len())),
        _ if digits == 9 => None,
        _ => Some(name.split_at(unsigned)),
    }
}

fn ends_a_pattern(head: &str) -> bool {
    let known = PATTERNS.iter().filter(|(pattern, _)| *pattern != "x-");
    let ends = known
        .into_iter()
        .any(|(pattern, _)| head.ends_with(pattern));
    ends || is_zookeepers(head)
}

/// Returns true for `x-<session>-`, with or without a preceding mark. ZooKeeper's Java recipe
/// writes the session ID in decimal, and its C recipe as 16 hexadecimal digits.
fn is_zookeepers(head: &str) -> bool {
    let Some(head) = head.strip_suffix('-') else {
        return false;
    };
    let session = head.rsplit_once("x-").map(|(before, session)| {
        let stands_alone = before.is_empty() || before.ends_with('-');
        (stands_alone, session.strip_prefix('-').unwrap_or(session))
    });
    let is_decimal =
        |digits: &str| !digits.is_empty() && digits.bytes().all(|byte| byte.is_ascii_digit());
    matches!(session, Some((true, digits)) if is_decimal(digits) || is_hexadecimal(digits, 16))
}

/// Returns the name prefix for a new contender. The client prepends its mark, and the server
/// appends the sequence number.
pub(crate) fn prefix(kind: Kind, naming: Naming, role: Role, session: i64) -> String {
    match (naming, role) {
        (_, Role::Lead) => "latch-".to_owned(),
        (_, Role::Permit) => format!("{AHEAD}lease-"),
        (_, Role::Exclusive) if kind == Kind::Semaphore => format!("{AHEAD}lock-"),
        (Naming::Curator | Naming::Universal, Role::Shared) => "__READ__".to_owned(),
        (Naming::Curator | Naming::Universal, Role::Exclusive) if kind == Kind::ReadWriteLock => {
            "__WRIT__".to_owned()
        }
        (Naming::Curator | Naming::Universal, Role::Exclusive) => "lock-".to_owned(),
        (Naming::Kazoo, Role::Shared) => "__rlock__".to_owned(),
        (Naming::Kazoo, Role::Exclusive) => "__lock__".to_owned(),
        (Naming::JavaRecipe, _) => format!("x-{session}-"),
    }
}

/// Returns the text between a companion's mark and its number.
pub(crate) fn companion_prefix(role: Role) -> &'static str {
    match role {
        Role::Shared => companion::SHARED,
        _ => companion::EXCLUSIVE,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MARK: &str = "_c_00112233445566778899aabbccddeeff-";
    /// The number of znodes in the fixture.
    const RECORDED: usize = 43;

    fn number(digits: &str) -> Number {
        Number::parse(digits).expect("it is a number")
    }

    /// Yields the fixture's rows: expected classification, whether the znode is ephemeral, name.
    fn recorded() -> impl Iterator<Item = [&'static str; 3]> {
        let lines = include_str!("../fixtures/znodes.txt").lines();
        lines.filter(|line| !line.starts_with('#')).map(|line| {
            let mut words = line.split_whitespace();
            [(); 3].map(|()| words.next().expect("it has three words and who made it"))
        })
    }

    #[test]
    fn classifies_znodes_recorded_from_other_libraries() {
        for [expected, _, name] in recorded() {
            let seen = match Child::of(name) {
                Child::Contender(parsed) => match parsed.role {
                    Role::Exclusive => "exclusive",
                    Role::Shared => "shared",
                    Role::Lead => "lead",
                    Role::Permit => "permit",
                },
                Child::Numbered(_) => "numbered",
                Child::Leases => "leases",
                Child::Other(_) | Child::Hexadecimal => "other",
                Child::Companion => "companion",
                Child::Stranger => "stranger",
            };
            assert_eq!(seen, expected, "{name}");
        }
        assert_eq!(recorded().count(), RECORDED);
    }

    #[test]
    fn parses_contenders_with_any_session_id_format() {
        for (name, role) in [
            ("x-72057594037927936-0000000007", Role::Exclusive),
            ("x--72057594037927936-0000000007", Role::Exclusive),
            ("x-ffee9140e1a00000-0000000007", Role::Exclusive),
            ("x-0101091400100007-0000000007", Role::Exclusive),
            (
                "_c_00112233445566778899aabbccddeeff-x-72057594037927936-0000000007",
                Role::Exclusive,
            ),
            // Before Curator marked its znodes.
            ("lock-0000000007", Role::Exclusive),
        ] {
            let parsed = Parsed::of(name);
            let seen = parsed.map(|parsed| (parsed.number, parsed.role));
            assert_eq!(seen, Some((number("7"), role)), "{name}");
        }
    }

    #[test]
    fn unknown_sequential_names_are_possible_contenders() {
        for name in [
            "0000000007",
            "job-0000000007",
            "x-12a-0000000007",
            "an_0000000007",
        ] {
            match Child::of(name) {
                Child::Numbered(parsed) => assert_eq!(parsed.number, number("7"), "{name}"),
                other => panic!("{name}: {other:?}"),
            }
        }
        // IDs that happen to end in ten digits.
        for name in [
            "own-ae8b26984f614742bf183e1234567890",
            "ddf2cced-fe02-44ab-8110-c81234567890",
            "member-ddf2cced-fe02-44ab-8110-c81234567890",
        ] {
            assert_eq!(Child::of(name), Child::Stranger, "{name}");
        }
    }

    #[test]
    fn parse_rejects_unrecognized_names() {
        for name in [
            "",
            "locks",
            "lock-",
            "lock-7",
            "lock-00000000x7",
            "lock-000000007",
            "lock--00000007",
            "0000000007",
            "job-0000000007",
            "x-0000000007",
            "x-12a-0000000007",
            "lock-00000000070",
            "an_0000000007",
            "lock-\u{e9}0000000007\u{e9}",
        ] {
            assert_eq!(Parsed::of(name), None, "{name}");
        }
    }

    #[test]
    fn generated_names_parse_to_the_same_role_and_number() {
        for naming in [Naming::Curator, Naming::Kazoo, Naming::JavaRecipe] {
            for role in [Role::Exclusive, Role::Shared, Role::Lead, Role::Permit] {
                if (naming, role) == (Naming::JavaRecipe, Role::Shared) {
                    continue;
                }
                for (digits, same) in [
                    ("0000000012", "12"),
                    ("2147483647", "2147483647"),
                    ("-2147483648", "2147483648"),
                    ("2147483648", "2147483648"),
                    ("-1000000000", "3294967296"),
                    ("-999999999", "3294967297"),
                    ("-000000001", "4294967295"),
                ] {
                    let name = format!(
                        "{MARK}{}{digits}",
                        prefix(Kind::Lock, naming, role, 0x1000_5dfc)
                    );
                    let parsed = Parsed::of(&name).unwrap_or_else(|| panic!("{name}"));
                    assert_eq!(parsed.role, role, "{name}");
                    assert_eq!(parsed.number, number(same), "{name}");
                }
            }
        }
    }

    #[test]
    fn goes_ahead_matches_only_current_semaphore_names() {
        for role in [Role::Exclusive, Role::Permit] {
            let own = prefix(Kind::Semaphore, Naming::Curator, role, 1);
            let name = format!("{MARK}{own}0000000012");
            assert!(goes_ahead(&name), "{name}");
            assert_eq!(Parsed::of(&name).expect("it is known").role, role);
        }
        for name in [
            // Names from an earlier version and from Curator.
            "_c_00112233445566778899aabbccddeeff-lock-0000000012",
            "_c_0b9a3c55-7c4b-4e0e-8c8a-111111111111-lock-0000000012",
            "ahead-lock-0000000012",
            "",
        ] {
            assert!(!goes_ahead(name), "{name}");
        }
    }

    #[test]
    fn order_survives_signed_and_unsigned_wraparound() {
        for (earlier, later) in [
            ("0", "1"),
            ("9", "10"),
            ("2147483647", "-2147483648"),
            ("2147483647", "2147483648"),
            ("-2147483648", "-2147483647"),
            ("-1", "0"),
            ("4294967295", "0"),
            ("2147483640", "2147483652"),
        ] {
            let (earlier, later) = (number(earlier), number(later));
            assert!(earlier.comes_before(later), "{earlier:?} {later:?}");
            assert!(!later.comes_before(earlier), "{earlier:?} {later:?}");
            assert!(!earlier.comes_before(earlier));
        }
    }

    #[test]
    fn renumbered_changes_only_the_number() {
        let name = format!("{MARK}latch--2147483648");
        let parsed = Parsed::of(&name).expect("it is known");
        let renumbered = parsed.renumbered(&name, number("7"));
        assert_eq!(renumbered, format!("{MARK}latch-0000000007"));
    }

    #[test]
    fn digits_match_the_server_format() {
        assert_eq!(number("7").digits(), "0000000007");
        assert_eq!(number("-2147483648").digits(), "-2147483648");
        assert_eq!(number("2147483648").digits(), "-2147483648");
    }

    #[test]
    fn other_recipe_detects_latch_and_reader_names() {
        let other_recipe =
            |name: &str, wanted| Parsed::of(name).expect("it is known").other_recipe(wanted);
        let latch = format!("{MARK}latch-0000000001");
        assert_eq!(other_recipe(&latch, Kind::Lock), Some(Kind::Election));
        assert_eq!(other_recipe(&latch, Kind::Election), None);
        let reader = format!("{MARK}__READ__0000000001");
        assert_eq!(other_recipe(&reader, Kind::Lock), Some(Kind::ReadWriteLock));
        let lock = format!("{MARK}lock-0000000001");
        assert_eq!(
            other_recipe(&lock, Kind::Election),
            None,
            "a LeaderSelector has these, too"
        );
    }
}
