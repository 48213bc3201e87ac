//! `-h`: a summary that is derived from the full help of `--help`.

use std::ffi::OsString;
use std::fmt::Write as _;

use clap::{Arg, Command};

use super::GROUPS;

/// The longest description that fits on one line beside a flag.
const DESCRIPTION_CHARS_MAX: usize = 66;
const LINE_CHARS_MAX: usize = 100;

/// Returns the summary of the command that `arguments` name, or `None` unless they request it with `-h`.
pub(crate) fn summary(mut root: Command, arguments: &[OsString]) -> Option<String> {
    let is_end = |word: &OsString| ["-h", "--help", "--"].iter().any(|end| word == end);
    let end = arguments.iter().position(is_end)?;
    if arguments[end] != "-h" {
        return None;
    }
    root.build();
    let (mut command, mut name) = (&root, "quorate".to_owned());
    for word in arguments.get(1..end)? {
        if let Some(subcommand) = command.find_subcommand(word) {
            name = format!("{name} {}", subcommand.get_name());
            command = subcommand;
        }
    }
    let examples = command.get_after_help().map(ToString::to_string);
    let examples = examples.unwrap_or_default();
    let examples = examples.split("\n\n").find(|it| it.starts_with("Example"));
    let examples = examples.map_or_else(String::new, |it| format!("{it}\n\n"));
    if name == "quorate" {
        let about = root.get_about().map(ToString::to_string);
        let groups = GROUPS.map(|(heading, names)| list(heading, names.iter().copied()));
        return Some(format!(
            "{}\n\nUsage: quorate <COMMAND>\n\n{}\n{examples}\
             Run 'quorate help' for a description of each command, and 'quorate help COMMAND' for its details.\n",
            about.unwrap_or_default(),
            groups.concat()
        ));
    }
    let after = format!(
        "{}{examples}Run '{name} --help' for the full help.",
        grouped_flags(command)
    );
    // Hiding the flags would also remove them from the usage.
    let usage = command.clone().render_usage().to_string();
    let usage = usage.trim_start_matches("Usage: ").to_owned();
    let command = command.clone().mut_args(shorten).override_usage(usage);
    Some(command.after_help(after).render_help().to_string())
}

/// Lists the flags that have a heading, by name only.
fn grouped_flags(command: &Command) -> String {
    let mut groups: Vec<(&str, Vec<String>)> = Vec::new();
    for argument in command.get_arguments().filter(|it| !it.is_hide_set()) {
        let Some((heading, long)) = argument.get_help_heading().zip(argument.get_long()) else {
            continue;
        };
        let flag = match argument.get_short() {
            Some(short) => format!("-{short}/--{long}"),
            None => format!("--{long}"),
        };
        match groups.iter_mut().find(|(known, _)| *known == heading) {
            Some((_, flags)) => flags.push(flag),
            None => groups.push((heading, vec![flag])),
        }
    }
    let lists = groups.iter();
    let lists = lists.map(|(heading, flags)| list(heading, flags.iter().map(String::as_str)));
    let lists: String = lists.collect();
    if lists.is_empty() {
        lists
    } else {
        lists + "\n"
    }
}

/// Formats a heading and its items, with indented continuation lines.
fn list<'a>(heading: &str, items: impl Iterator<Item = &'a str>) -> String {
    let mut text = format!("{heading}:");
    for item in items {
        let line = text.rsplit('\n').next().unwrap_or_default();
        if line.len() + 1 + item.len() >= LINE_CHARS_MAX {
            text.push_str("\n ");
        }
        let _ = write!(text, " {item}");
    }
    text + "\n"
}

fn shorten(argument: Arg) -> Arg {
    if argument.get_help_heading().is_some() || argument.get_id() == "help" {
        return argument.hide(true);
    }
    let help = argument.get_help().map(ToString::to_string);
    let help = first_clause(&help.unwrap_or_default()).to_owned();
    argument
        .help(help)
        .hide_default_value(true)
        .hide_possible_values(true)
        .hide_env(true)
}

fn first_clause(help: &str) -> &str {
    let ends = ["; ", ". ", " ["].map(|end| help.find(end));
    let clause = &help[..ends.into_iter().flatten().min().unwrap_or(help.len())];
    if clause.len() <= DESCRIPTION_CHARS_MAX {
        return clause;
    }
    // An explanation or an example can go, but not a part of a list.
    let asides = [
        ": ",
        ", so ",
        ", such as",
        ", which",
        ", for ",
        ", until",
        ", as ",
    ];
    let aside = asides.iter().filter_map(|it| clause.find(it)).min();
    &clause[..aside.unwrap_or(clause.len())]
}
