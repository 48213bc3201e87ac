//! Generates `docs/reference/cli.md` from the clap definitions, and checks that the page is up to date.

use std::fmt::Write as _;
use std::path::Path;
use std::{env, fs};

use clap::{Arg, Command};

const REGENERATE: &str = "QUORATE_WRITE_MANUAL=1 cargo test --lib reference";

#[test]
fn the_reference_page_matches_the_help() {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/reference/cli.md");
    let page = page();
    if env::var_os("QUORATE_WRITE_MANUAL").is_some_and(|value| value == "1") {
        fs::write(&path, &page).unwrap();
    }
    assert!(
        fs::read_to_string(&path).unwrap() == page,
        "docs/reference/cli.md is stale: run `{REGENERATE}`"
    );
}

#[test]
fn indented_help_becomes_code_and_prose_is_escaped() {
    let help = "Use * for\nall.\n\nExample:\n  a <b>\n\n    c\nDone.";
    let expected = "Use \\* for\nall.\n\nExample:\n\n```text\na <b>\n\n  c\n```\n\nDone.\n\n";
    assert_eq!(markdown(help), expected);
}

fn page() -> String {
    let mut root = crate::command();
    root.build();
    // `sync` has no options of its own, so those with a heading are the shared ones.
    let sync = root.find_subcommand("sync").unwrap();
    let shared = sync.get_arguments();
    let shared: Vec<&Arg> = shared
        .filter(|it| it.get_help_heading().is_some())
        .collect();

    let mut page = format!(
        "# Command-line reference\n\n\
         <!-- Generated from the help texts. To update: {REGENERATE} -->\n\n\
         This page lists every command of `quorate` with the text that `--help` prints. For an introduction and the\n\
         common exit codes, see the [command-line guide](../cli.md).\n\n\
         | Command | Purpose |\n| --- | --- |\n"
    );
    let mut commands: Vec<&Command> = visible(&root).collect();
    let listed = || super::GROUPS.iter().flat_map(|(_, names)| names.iter());
    commands.sort_by_key(|command| {
        let place = listed().position(|name| *name == command.get_name());
        place.unwrap_or(usize::MAX)
    });
    for command in &commands {
        let (name, about) = (command.get_name(), about(command));
        writeln!(page, "| [`{name}`](#quorate-{name}) | {about} |").unwrap();
    }
    page.push_str(
        "\n## Client options\n\nCommands that connect to an ensemble share these options.\n\n",
    );
    page.push_str(&table(&shared));
    for command in commands {
        section(&mut page, "quorate", command, &shared);
    }
    format!("{}\n", page.trim_end())
}

fn visible(command: &Command) -> impl Iterator<Item = &Command> {
    let commands = command.get_subcommands();
    commands.filter(|it| !it.is_hide_set() && it.get_name() != "help")
}

fn about(command: &Command) -> String {
    let about = command.get_about();
    escaped(&about.expect("every command has a summary").to_string())
}

fn section(page: &mut String, parent: &str, command: &Command, shared: &[&Arg]) {
    let name = format!("{parent} {}", command.get_name());
    let level = "#".repeat(name.split(' ').count());
    let usage = command.clone().render_usage().to_string();
    let usage: Vec<&str> = usage
        .trim_start_matches("Usage:")
        .lines()
        .map(str::trim)
        .collect();
    let (about, usage) = (about(command), usage.join("\n"));
    write!(
        page,
        "{level} {name}\n\n{about}.\n\n```text\n{usage}\n```\n\n"
    )
    .unwrap();

    let has = |other: &&Arg| {
        command
            .get_arguments()
            .any(|it| it.get_id() == other.get_id())
    };
    let is_client = shared.iter().all(has);
    let mut own: Vec<&Arg> = command
        .get_arguments()
        .filter(|it| !it.is_hide_set() && it.get_id() != "help")
        .filter(|it| !is_client || shared.iter().all(|other| other.get_id() != it.get_id()))
        .collect();
    own.sort_by_key(|it| !it.is_positional());
    page.push_str(&table(&own));
    if is_client {
        page.push_str("Accepts the [client options](#client-options).\n\n");
    }
    if let Some(text) = command.get_after_help() {
        page.push_str(&markdown(&text.to_string()));
    }
    for command in visible(command) {
        section(page, &name, command, shared);
    }
}

fn table(arguments: &[&Arg]) -> String {
    if arguments.is_empty() {
        return String::new();
    }
    let mut table = "| Argument | Description |\n| --- | --- |\n".to_owned();
    for argument in arguments {
        let short = argument.get_short().map(|short| format!("-{short}, "));
        let name = format!("{}{argument}", short.unwrap_or_default());
        let cells = [name, description(argument)].map(|cell| cell.replace('|', "\\|"));
        writeln!(table, "| `{}` | {} |", cells[0], cells[1]).unwrap();
    }
    table + "\n"
}

fn description(argument: &Arg) -> String {
    let help = argument.get_help().map(|help| escaped(&help.to_string()));
    let mut parts = Vec::from_iter(help);
    if argument.get_action().takes_values() {
        let values = argument.get_possible_values();
        let values: Vec<&str> = values.iter().map(|value| value.get_name()).collect();
        if !values.is_empty() && !argument.is_hide_possible_values_set() {
            parts.push(format!("[values: `{}`]", values.join("`, `")));
        }
        if let [default] = argument.get_default_values()
            && !argument.is_hide_default_value_set()
        {
            parts.push(format!("[default: `{}`]", default.display()));
        }
    }
    if let Some(variable) = argument.get_env() {
        parts.push(format!("[env: `{}`]", variable.display()));
    }
    parts.join(" ")
}

/// Converts help text to Markdown: indented lines become code blocks.
fn markdown(help: &str) -> String {
    let mut text = String::new();
    let mut in_code = false;
    let separate = |text: &mut String, separator: &str| {
        text.truncate(text.trim_end().len());
        text.push_str(separator);
    };
    for line in help.lines() {
        let code = line.strip_prefix("  ");
        if !line.is_empty() && code.is_some() != in_code {
            in_code = !in_code;
            separate(
                &mut text,
                if in_code {
                    "\n\n```text\n"
                } else {
                    "\n```\n\n"
                },
            );
        }
        text.push_str(&code.map_or_else(|| escaped(line), str::to_owned));
        text.push('\n');
    }
    separate(&mut text, if in_code { "\n```\n\n" } else { "\n\n" });
    text
}

/// Escapes the characters that Markdown would interpret in prose.
fn escaped(text: &str) -> String {
    text.replace('*', "\\*").replace('<', "\\<")
}
