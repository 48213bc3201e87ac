//! `quorate contexts`: which ones there are, and which one counts.

use quorate_server::config::encoding;
use quorate_server::storage::file::replace;
use serde::Serialize;

use super::contexts;
use super::output::{Output, Row, cell, columns};
use crate::Failure;

/// List named connection contexts, or select the current one
#[derive(clap::Args)]
#[command(
    after_help = "Define contexts in ~/.config/quorate/contexts.toml, or in the file that QUORATE_CONTEXTS names:\n\n  \
        current = \"dev\"\n\n  \
        [dev]\n  \
        server = \"127.0.0.1:2181\"\n\n  \
        [prod]\n  \
        server = \"zk1:2281,zk2:2281,zk3:2281/app\"\n  \
        ca = \"~/prod/ca.pem\"\n  \
        cert = \"~/prod/me.pem\"\n  \
        auth = \"@~/prod/credentials\"\n\n\
        A context needs server, and accepts auth, ca, cert, key, server-name and any-host-name. The keys correspond to \
        the flags of the same names."
)]
pub(crate) struct Contexts {
    /// Make this the current context, used when neither --server nor --context is given
    #[arg(long, value_name = "NAME")]
    r#use: Option<String>,
}

#[derive(Serialize)]
struct Line {
    name: String,
    server: Option<String>,
    tls: bool,
    is_current: bool,
}

columns!(Line: |it| "NAME" => it.name, "SERVER" => cell(&it.server), "TLS" => mark(it.tls), "CURRENT" => mark(it.is_current));

fn mark(is: bool) -> &'static str {
    if is { "yes" } else { "-" }
}

pub(super) fn run(output: &Output, given: &Contexts) -> Result<(), Failure> {
    if let Some(name) = &given.r#use {
        contexts::named(name)?;
        choose(name)?;
    }
    let (path, file) = contexts::read()?;
    if file.contexts.is_empty() {
        bail!(NotFound: "{} defines no contexts: see 'quorate contexts --help' for an example", path.display());
    }
    let current = file.current;
    let lines: Vec<_> = file
        .contexts
        .into_iter()
        .map(|(name, context)| Line {
            is_current: current.as_ref() == Some(&name),
            name,
            server: context.server,
            tls: context.ca.is_some(),
        })
        .collect();
    output.rows(&lines)
}

/// Changes one line, and leaves all others as they were written.
fn choose(name: &str) -> Result<(), Failure> {
    let (path, _) = contexts::read()?;
    let failed = |error: std::io::Error| failure!(Other: "{}: {error}", path.display());
    let text = contexts::text_of(&path)?;
    // Writing the file back would destroy invalid UTF-8 in its comments.
    encoding::check_parsed(&text, &text).map_err(|error| contexts::unusable(&path, &error))?;
    let line = format!("current = {}", serde_json::Value::from(name));
    let is_current = |line: &str| {
        let key = line.trim_start().strip_prefix("current");
        key.is_some_and(|rest| rest.trim_start().starts_with('='))
    };
    let ending = if text.contains("\r\n") { "\r\n" } else { "\n" };
    // Behind the first heading it would belong to a context.
    let top = text
        .lines()
        .take_while(|line| !line.trim_start().starts_with('['));
    let text = match top.clone().position(is_current) {
        Some(at) => {
            let mut lines: Vec<&str> = text.lines().collect();
            lines[at] = &line;
            lines.join(ending) + ending
        }
        None => format!("{line}{ending}{text}"),
    };
    // A reader sees the old file or the new one.
    replace(&path, text.as_bytes()).map_err(failed)
}
