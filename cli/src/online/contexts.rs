//! Named contexts: server addresses and credentials in a user-edited file.
//!
//! ```toml
//! current = "dev"
//!
//! [dev]
//! server = "127.0.0.1:2181"
//!
//! [prod]
//! server = "zk1:2281,zk2:2281,zk3:2281/app"
//! ca = "~/prod/ca.pem"
//! auth = ["@~/prod/credentials"]
//! ```

use std::collections::BTreeMap;
use std::env;
use std::fmt;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::builder::{OsStr, Resettable};
use quorate_server::config::encoding;
use serde::de::{MapAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize};

use crate::Failure;

/// Returns the value for an argument's `env` attribute. An empty variable counts as unset, because
/// Compose files often leave variables empty.
pub(super) fn unless_empty(variable: &'static str) -> Resettable<OsStr> {
    match env::var_os(variable) {
        Some(value) if value.is_empty() => Resettable::Reset,
        _ => Resettable::Value(variable.into()),
    }
}

const FILE_VARIABLE: &str = "QUORATE_CONTEXTS";

/// Where the servers are, and who asks: in flags and variables, and in the file.
#[derive(Clone, Debug, Default, Deserialize, Serialize, clap::Args)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
#[command(next_help_heading = "Connection")]
pub(super) struct Context {
    /// Connect string, with an optional chroot: zk1:2181,zk2:2181/app [default: 127.0.0.1:2181]
    #[arg(long, short, value_name = "HOST:PORT,..", env = unless_empty("QUORATE_SERVER"), hide_env_values = true)]
    pub(super) server: Option<String>,
    /// Take default connection settings from this context in contexts.toml
    #[arg(long, value_name = "NAME", env = unless_empty("QUORATE_CONTEXT"), hide_env_values = true)]
    #[serde(skip)]
    pub(super) context: Option<String>,
    #[command(flatten)]
    #[serde(default, deserialize_with = "one_or_more")]
    pub(super) auth: Auth,
    /// Connect with TLS and trust the CA certificates in this PEM file
    #[arg(long, value_name = "FILE", env = unless_empty("QUORATE_CA"), hide_env_values = true)]
    pub(super) ca: Option<PathBuf>,
    /// Client certificate (PEM)
    #[arg(long, value_name = "FILE", env = unless_empty("QUORATE_CERT"), hide_env_values = true)]
    pub(super) cert: Option<PathBuf>,
    /// Private key of the client certificate [default: read from the --cert file]
    #[arg(long, value_name = "FILE", env = unless_empty("QUORATE_KEY"), hide_env_values = true)]
    pub(super) key: Option<PathBuf>,
    /// Verify server certificates against this host name
    #[arg(long, value_name = "NAME", env = unless_empty("QUORATE_SERVER_NAME"), hide_env_values = true)]
    pub(super) server_name: Option<String>,
    /// Skip host name verification: accept any certificate that the CA signed
    #[arg(long)]
    #[serde(default)]
    pub(super) any_host_name: bool,
    /// How long to wait for a server [default: 10s]
    #[arg(long, value_name = "TIME", value_parser = crate::online::parse_time, env = unless_empty("QUORATE_TIMEOUT"), hide_env_values = true)]
    #[serde(skip)]
    pub(super) timeout: Option<Duration>,
}

/// Who asks. Also of commands that ask a server's port for administrators.
#[derive(Clone, Debug, Default, Serialize, clap::Args)]
#[serde(transparent)]
pub(crate) struct Auth {
    /// Credentials: digest:user:password, sasl:user:password, kerberos, or @FILE with such lines or a JAAS Client
    /// section. A file keeps passwords out of the process list
    #[arg(long, value_name = "SCHEME:PROOF", env = unless_empty("QUORATE_AUTH"), hide_env_values = true, help_heading = "Connection")]
    pub(super) auth: Vec<String>,
}

#[derive(Debug, Default)]
pub(super) struct File {
    /// The context to use if none is specified.
    pub(super) current: Option<String>,
    pub(super) contexts: BTreeMap<String, Context>,
}

/// Implemented manually, because errors lose their line numbers with `serde(flatten)`.
impl<'de> Deserialize<'de> for File {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        struct Entries;

        impl<'de> Visitor<'de> for Entries {
            type Value = File;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("contexts")
            }

            fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<File, A::Error> {
                let mut file = File::default();
                while let Some(name) = map.next_key::<String>()? {
                    match name.as_str() {
                        "current" => file.current = Some(map.next_value()?),
                        _ => {
                            file.contexts.insert(name, map.next_value()?);
                        }
                    }
                }
                Ok(file)
            }
        }

        from.deserialize_map(Entries)
    }
}

pub(super) fn named(name: &str) -> Result<Context, Failure> {
    named_with(name, None)
}

/// Like [`named`], but `server` replaces the context's own, which it may then lack.
pub(super) fn named_with(name: &str, server: Option<String>) -> Result<Context, Failure> {
    let (path, mut file) = read()?;
    if let Some(mut context) = file.contexts.remove(name) {
        context.server = server.or(context.server);
        if context.server.is_none() {
            bail!(Usage: "{}: the context {name} has no server: add a line such as server = \"zk1:2181\" to it", path.display());
        }
        return Ok(context.with_home());
    }
    let names: Vec<_> = file.contexts.keys().map(String::as_str).collect();
    let known = match names.is_empty() {
        true => "the file defines no contexts".to_owned(),
        false => format!("the file defines {}", names.join(", ")),
    };
    Err(failure!(Usage: "{}: no context named {name}: {known}", path.display()))
}

/// Returns the file's current context, or an empty context if it sets none.
pub(super) fn current() -> Result<Context, Failure> {
    match read()?.1.current {
        Some(name) => named(&name),
        None => Ok(Context::default()),
    }
}

pub(super) fn read() -> Result<(PathBuf, File), Failure> {
    let path = path();
    if !path.exists() {
        return Ok((path, File::default()));
    }
    let text = text_of(&path)?;
    let mut file: File =
        toml::from_str(&text).map_err(|error| unusable(&path, &fault(&text, &error)))?;
    let table = text.parse::<toml::Table>();
    encoding::check_parsed(&format!("{table:?}"), &text)
        .map_err(|error| unusable(&path, &error))?;
    file.current = file.current.filter(|name| !name.is_empty());
    Ok((path, file))
}

/// Describes a parse error with its line number. The line itself is omitted, because it may contain
/// a password.
fn fault(text: &str, error: &toml::de::Error) -> String {
    let before = error.span().and_then(|span| text.get(..span.start));
    match before {
        Some(before) => {
            let line = before.matches('\n').count() + 1;
            match encoding::check(text.lines().nth(line - 1).unwrap_or_default(), line) {
                Ok(()) => format!("line {line}: {}", error.message()),
                Err(error) => error.to_string(),
            }
        }
        None => error.message().to_owned(),
    }
}

/// Reads a small text file. The caller must pass what it uses to [`encoding::check`].
pub(super) fn text_of(path: &Path) -> Result<String, Failure> {
    let bytes = fs::read(path).map_err(|error| unusable(path, &error))?;
    encoding::decode(&bytes).map_err(|error| unusable(path, &error))
}

pub(super) fn unusable(path: &Path, why: &dyn fmt::Display) -> Failure {
    let why = why.to_string();
    let why = why.split_whitespace().collect::<Vec<_>>().join(" ");
    failure!(Usage: "{}: {why}", path.display())
}

/// Returns the path of the contexts file, which may not exist.
fn path() -> PathBuf {
    let set = |name: &str| env::var_os(name).filter(|value| !value.is_empty());
    if let Some(path) = set(FILE_VARIABLE) {
        return path.into();
    }
    let folder = set("XDG_CONFIG_HOME").map(PathBuf::from);
    let folder = folder.unwrap_or_else(|| expanded(Path::new("~/.config")));
    folder.join("quorate/contexts.toml")
}

/// Expands a leading `~/` to the home directory.
pub(super) fn expanded(path: &Path) -> PathBuf {
    match (path.strip_prefix("~"), env::var_os("HOME")) {
        (Ok(rest), Some(home)) => Path::new(&home).join(rest),
        _ => path.to_owned(),
    }
}

impl Context {
    /// Fills unset fields from `other`.
    pub(super) fn or(self, other: Self) -> Self {
        Self {
            server: self.server.or(other.server),
            context: None,
            auth: match self.auth.auth.is_empty() {
                true => other.auth,
                false => self.auth,
            },
            ca: self.ca.or(other.ca),
            cert: self.cert.or(other.cert),
            key: self.key.or(other.key),
            server_name: self.server_name.or(other.server_name),
            any_host_name: self.any_host_name || other.any_host_name,
            timeout: self.timeout,
        }
    }

    fn with_home(mut self) -> Self {
        for path in [&mut self.ca, &mut self.cert, &mut self.key] {
            *path = path.take().map(|path| expanded(&path));
        }
        self
    }
}

fn one_or_more<'de, D: Deserializer<'de>>(from: D) -> Result<Auth, D::Error> {
    #[derive(Deserialize)]
    #[serde(untagged)]
    enum Given {
        One(String),
        More(Vec<String>),
    }
    let auth = match Given::deserialize(from)? {
        Given::One(one) => vec![one],
        Given::More(more) => more,
    };
    Ok(Auth { auth })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parse_errors_report_the_line_number_without_leaking_secrets() {
        #[rustfmt::skip]
        let cases = [
            ("current = \"a\"\n\n[a]\nserver = \"a:1\"\n\n[b]\natuh = \"digest:me:secret\"\n", "line 7: ", "atuh"),
            ("[a]\nserver = 5\n", "line 2: ", "a string"),
            ("[a]\n\nauth = \"digest:me:secret\n", "line 3: ", ""),
        ];
        for (text, line, what) in cases {
            let error = toml::from_str::<File>(text).expect_err(text);
            let fault = fault(text, &error);
            assert!(fault.starts_with(line) && fault.contains(what), "{fault}");
            assert!(!fault.contains("secret"), "{fault}");
        }
    }
}
