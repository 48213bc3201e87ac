//! The fuzz targets for the text that commands read. Each returns true if it accepted its input.

use std::any::TypeId;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::LazyLock;

use clap::{Arg, Command};
use parking_lot::Mutex;

pub use crate::online::fuzzing::{server_output, shell_line};
use crate::shared::lines::{Line, Reader, acl_text, parse_acl};
use crate::shared::users::User;

/// Parses `NAME=VALUE` as the value of every argument that is called `NAME` in any command. The names `acl-entries`,
/// `glob`, `stored-quota` and `etcd-url` select parsers that run after clap.
pub fn value(text: &str) -> bool {
    static PARSERS: LazyLock<Mutex<BTreeMap<String, Vec<Command>>>> = LazyLock::new(|| {
        let mut parsers = BTreeMap::new();
        collect_parsers(&crate::command(), &mut parsers);
        Mutex::new(parsers)
    });
    match text.split_once('=') {
        None => false,
        Some(("acl-entries", value)) => crate::online::fuzzing::acl_entries(value),
        Some(("glob", value)) => crate::online::fuzzing::glob(value),
        Some(("stored-quota", value)) => crate::online::fuzzing::stored_quota(value),
        Some(("etcd-url", value)) => crate::commands::etcd::fuzzing(value),
        Some((name, value)) => {
            let mut parsers = PARSERS.lock();
            let parsers = parsers.get_mut(name).into_iter().flatten();
            let accepts = |it: &mut Command| it.try_get_matches_from_mut(["--", value]).is_ok();
            parsers.map(accepts).filter(|accepted| *accepted).count() > 0
        }
    }
}

/// Wraps the value parser of each argument in a command of its own, because clap has no other way to call one.
fn collect_parsers(command: &Command, parsers: &mut BTreeMap<String, Vec<Command>>) {
    // Strings and paths accept any text. A user's name is looked up on the host.
    let skipped = [
        TypeId::of::<String>(),
        TypeId::of::<PathBuf>(),
        TypeId::of::<User>(),
    ];
    for argument in command.get_arguments() {
        let parser = argument.get_value_parser();
        if skipped.iter().any(|it| parser.type_id() == *it) || parser.possible_values().is_some() {
            continue;
        }
        let value = Arg::new("value").value_parser(parser.clone());
        let parser = Command::new("fuzz").no_binary_name(true).arg(value);
        let name = argument.get_id().to_string();
        parsers.entry(name).or_default().push(parser);
    }
    for subcommand in command.get_subcommands() {
        collect_parsers(subcommand, parsers);
    }
}

/// Reads the output of `quorate export`.
///
/// # Panics
///
/// If an ACL entry changes when it is exported again.
pub fn tree_export(input: &[u8]) -> bool {
    let Ok(mut reader) = Reader::new(input) else {
        return false;
    };
    while let Ok(Some((_, line))) = reader.next() {
        drop((line.data(), line.kind()));
        for acl in Line::parse_acls(&line.acl).unwrap_or_default() {
            assert_eq!(parse_acl(&acl_text(&acl)), Ok(acl));
        }
    }
    drop(reader.check_end());
    true
}
