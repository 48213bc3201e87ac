use bytes::{BufMut, Bytes};
use proptest::collection::vec;
use proptest::option;
use proptest::prelude::*;
use quorate_protocol::request::{Create, Delete, SetData};
use quorate_protocol::{AclEntry, Id, Perms, SessionId};

use super::{Action, Command, CommandDecoder, Connection, Origin, Rules, Write, common};

/// Four settings, in an array.
const BEFORE_SASL: [u8; 5] = [0x94, 0xc2, 0xc3, 0xc2, 0xc2];

#[test]
fn rules_without_sasl_are_stored_as_versions_that_do_not_know_it_read_them() {
    let rules = Rules {
        enforce_quota: true,
        ..Rules::default()
    };
    assert_eq!(rmp_serde::to_vec(&rules).unwrap(), BEFORE_SASL);
    assert_eq!(rmp_serde::from_slice::<Rules>(&BEFORE_SASL).unwrap(), rules);
    let with_sasl = Rules {
        sasl_enabled: true,
        ..rules
    };
    let stored = rmp_serde::to_vec(&with_sasl).unwrap();
    assert_eq!(rmp_serde::from_slice::<Rules>(&stored).unwrap(), with_sasl);
}

proptest! {
    #[test]
    fn writes_of_one_znode_are_stored_as_rmp_serde_stores_them(command in command()) {
        let stored = command.encode(0).unwrap();
        let mut expected = vec![1];
        expected.put_i64_le(command.time_ms);
        let body = (&command.origin, &command.rules, &command.action);
        expected.extend(rmp_serde::to_vec(&body).unwrap());
        prop_assert_eq!(&stored[..], expected);
        let read = common::decode(&stored, &stored[9..], &mut None);
        prop_assert_eq!(read, Some((command.origin, command.rules, command.action)));
    }

    #[test]
    fn commands_in_a_row_are_read_as_each_is_alone(
        commands in vec(command(), 1..4),
        order in vec(any::<prop::sample::Index>(), 1..10),
    ) {
        let mut decoder = CommandDecoder::default();
        for command in order.iter().map(|index| index.get(&commands)) {
            prop_assert_eq!(&decoder.decode(&command.encode(0).unwrap()).unwrap(), command);
        }
    }

    #[test]
    fn a_damaged_command_is_read_as_rmp_serde_reads_it(
        command in command(),
        damage in vec((any::<prop::sample::Index>(), any::<u8>()), 1..4),
        length in any::<prop::sample::Index>(),
    ) {
        let mut stored = command.encode(0).unwrap()[9..].to_vec();
        for (at, byte) in damage {
            let at = at.index(stored.len());
            stored[at] = byte;
        }
        for stored in [&stored[..], &stored[..length.index(stored.len())]] {
            let stored = &Bytes::copy_from_slice(stored);
            if let Some(read) = common::decode(stored, stored, &mut None) {
                prop_assert_eq!(read, rmp_serde::from_slice(stored).unwrap());
            }
        }
    }
}

fn command() -> impl Strategy<Value = Command> {
    let origin = (number(), number(), number());
    let rules = any::<[bool; 5]>();
    (any::<i64>(), origin, rules, action()).prop_map(|(time_ms, origin, rules, action)| Command {
        time_ms,
        origin: Origin {
            connection: Connection {
                server: origin.0,
                number: origin.1,
            },
            sequence: origin.2,
        },
        rules: Rules {
            skip_acl: rules[0],
            enforce_quota: rules[1],
            ttl_disabled: rules[2],
            x509_enabled: rules[3],
            sasl_enabled: rules[4],
        },
        action,
    })
}

fn action() -> impl Strategy<Value = Action> {
    let identity = (text(), text()).prop_map(|(scheme, id)| Id { scheme, id });
    (number(), vec(identity, 0..20), write()).prop_map(|(session, identities, write)| {
        Action::Write {
            session: SessionId::new(session.cast_signed() | 1).unwrap(),
            identities: identities.into(),
            write,
            advances_enabled: false,
        }
    })
}

fn write() -> impl Strategy<Value = Write> {
    let delete = (text(), version()).prop_map(|(path, version)| Delete { path, version });
    let set = (text(), data(), version());
    let set = set.prop_map(|(path, data, version)| SetData {
        path,
        data,
        version,
    });
    prop_oneof![
        create().prop_map(Write::Create),
        create().prop_map(Write::Create2),
        delete.prop_map(Write::Delete),
        set.prop_map(Write::SetData),
    ]
}

fn create() -> impl Strategy<Value = Create> {
    let entry = (version(), option::of(text()), option::of(text()));
    let entry = entry.prop_map(|(perms, scheme, id)| AclEntry {
        perms: Perms(perms),
        scheme,
        id,
    });
    let parts = (text(), data(), vec(entry, 0..20), version());
    parts.prop_map(|(path, data, acl, flags)| Create {
        path,
        data,
        acl,
        flags,
    })
}

/// Short and long ones have other markers.
fn text() -> impl Strategy<Value = String> {
    prop_oneof!["/?[a-zé]{0,40}", "a{200,300}"]
}

fn data() -> impl Strategy<Value = Option<Bytes>> {
    option::of(prop_oneof![
        0..40_usize,
        200..300_usize,
        65_530..65_540_usize
    ])
    .prop_map(|length| length.map(|length| Bytes::from(vec![7; length])))
}

/// Of all widths.
fn number() -> impl Strategy<Value = u64> {
    (any::<u64>(), 0..64_u32).prop_map(|(number, shift)| number >> shift)
}

fn version() -> impl Strategy<Value = i32> {
    (any::<i32>(), 0..32_u32).prop_map(|(number, shift)| number >> shift)
}
