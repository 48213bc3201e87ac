//! The first page of the help: commands by what they are for.

mod summary;

use std::ffi::OsString;
use std::fmt::Write;

use clap::Command;

pub(crate) use self::summary::summary;

/// Headings, and which commands stand below them. A command that is in none of them is among the last.
#[rustfmt::skip]
const GROUPS: [(&str, &[&str]); 8] = [
    ("Znodes", &["get", "set", "create", "rm", "ls", "stat", "edit", "acl", "quota", "txn", "sync"]),
    ("Subtrees", &["tree", "find", "grep", "du", "cp", "diff", "undo", "watch"]),
    ("Locks and elections", &["lock", "elect", "who", "step-down", "transfer", "revoke", "clear-penalties", "set-limit"]),
    ("etcd API", &["kv"]),
    ("The ensemble", &["status", "health", "members", "sessions", "top", "limits", "move-leader", "drain", "undrain"]),
    ("Servers", &["serve", "bootstrap", "dev", "container", "etcd", "certs", "admin-key"]),
    ("Data on disk", &["check", "snapshot", "export", "import", "log", "recover", "set-aside"]),
    ("Shell and setup", &["shell", "contexts", "completions"]),
];

/// Has the paragraphs of the help, also of commands within a command, end where the terminal does and not where a
/// line of the source did. What is indented stays as it is.
pub(crate) fn flow(command: Command) -> Command {
    let command = command.mut_subcommands(flow);
    match command.get_after_help().map(ToString::to_string) {
        Some(text) => command.after_help(flowing(&text)),
        None => command,
    }
}

fn flowing(text: &str) -> String {
    let mut flowing = String::with_capacity(text.len());
    let mut was_prose = false;
    for line in text.lines() {
        let is_prose = !line.is_empty() && !line.starts_with(' ');
        if !flowing.is_empty() {
            flowing.push(if is_prose && was_prose { ' ' } else { '\n' });
        }
        flowing.push_str(line);
        was_prose = is_prose && !line.ends_with(':');
    }
    flowing
}

/// Lists the commands by groups instead of one below the other.
pub(crate) fn group(command: Command) -> Command {
    let mut listing = String::new();
    let mut shown = Vec::new();
    let mut list = |heading: &str, names: &[&str]| {
        let _ = writeln!(listing, "{heading}:");
        for name in names {
            if let Some(command) = command.find_subcommand(name) {
                let about = command.get_about().map(ToString::to_string);
                let _ = writeln!(listing, "  {name:12} {}", about.unwrap_or_default());
            }
            shown.push((*name).to_owned());
        }
        listing.push('\n');
    };
    for (heading, names) in GROUPS {
        list(heading, names);
    }
    let others: Vec<&str> = command
        .get_subcommands()
        .filter(|command| !command.is_hide_set())
        .map(Command::get_name)
        .filter(|name| !GROUPS.iter().any(|(_, names)| names.contains(name)))
        .collect();
    if !others.is_empty() {
        list("Other commands", &others);
    }
    command.help_template(format!(
        "{{about-with-newline}}\n{{usage-heading}} {{usage}}\n\n{listing}Options:\n{{options}}{{after-help}}"
    ))
}

/// Turns `quorate version` into `quorate --version`, and `quorate help COMMAND` into `quorate COMMAND --help`.
pub(crate) fn verbs_as_flags(mut arguments: Vec<OsString>) -> Vec<OsString> {
    match arguments.get(1).and_then(|verb| verb.to_str()) {
        Some("version") => arguments[1] = "--version".into(),
        Some("help") => {
            let is_own = |word: &&OsString| *word == "help" || *word == "version";
            let own = arguments[1..].iter().take_while(is_own).count();
            arguments.drain(1..=own);
            arguments.push("--help".into());
        }
        _ => {}
    }
    arguments
}

/// The command for a task that people look for under another name.
pub(crate) fn meant_by(verb: &str) -> Option<&'static str> {
    match verb {
        "backup" => Some("snapshot save"),
        "restore" => Some("snapshot restore"),
        _ => None,
    }
}

#[cfg(test)]
mod reference;

#[cfg(test)]
mod tests {
    use super::flowing;

    #[test]
    fn paragraphs_flow_and_lists_stay() {
        let text = "One line\nand another.\n\nExamples:\n  a  b\n  c\nThe end\nof it.";
        let expected = "One line and another.\n\nExamples:\n  a  b\n  c\nThe end of it.";
        assert_eq!(flowing(text), expected);
    }
}
