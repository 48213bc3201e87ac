//! Reads etcd's flags, `ETCD_*` variables and configuration file, and accounts for every one of them.

use std::collections::BTreeMap;
use std::ffi::OsString;

use quorate_server::config::encoding;
use serde_json::Value;
use serde_saphyr::DuplicateKeyPolicy;

use crate::Failure;

/// What a flag means here.
#[derive(Clone, Copy)]
enum Meaning {
    /// It is translated.
    Used,
    /// It is logged with this reason.
    NoEffect(&'static str),
    /// Ignoring it would admit other clients or lose data, so it is an error with this advice, unless it is off.
    Refused(&'static str),
}

use Meaning::{NoEffect, Refused, Used};

/// Flags that replace the start. They count only on the command line.
const ACTIONS: [&str; 3] = ["help", "version", "check"];

/// The flags of etcd 3.4 to 3.7, without the prefix `experimental-`. Those that end in `?` take no value.
#[rustfmt::skip]
const FLAGS: &[(&str, Meaning)] = &[
    ("help? version? check? config-file name data-dir wal-dir snapshot-count heartbeat-interval listen-peer-urls listen-client-urls \
      listen-client-http-urls listen-metrics-urls initial-advertise-peer-urls advertise-client-urls initial-cluster \
      initial-cluster-state force-new-cluster? quota-backend-bytes max-txn-ops max-request-bytes auto-compaction-mode auto-compaction-retention \
      watch-progress-notify-interval auth-token auth-token-ttl enable-grpc-gateway? cors cert-file key-file trusted-ca-file client-cert-auth? peer-cert-file \
      peer-key-file peer-trusted-ca-file peer-client-cert-auth? peer-skip-client-san-verification? cipher-suites \
      tls-min-version tls-max-version log-level log-format log-outputs log-output debug?", Used),
    ("election-timeout initial-election-tick-advance? pre-vote? raft-read-timeout raft-write-timeout snapshot-catchup-entries",
        NoEffect("election and peer timeouts follow from --heartbeat-interval, and the shortest lease is always 2 s")),
    ("initial-cluster-token", NoEffect("every new ensemble gets a random ID")),
    ("strict-reconfig-check? max-learners",
        NoEffect("a change that would lose the quorum is always refused, and any number of learners is allowed")),
    ("max-snapshots max-wals", NoEffect("to keep more history, use --set quorate.historyHours=N")),
    ("backend-bbolt-freelist-type backend-batch-interval backend-batch-limit bootstrap-defrag-threshold-megabytes memory-mlock? \
      compaction-batch-limit compaction-sleep-interval txn-mode-write-with-shared-buffer? stop-grpc-service-on-defrag?",
        NoEffect("the store is in memory, and has no bbolt backend")),
    ("initial-corrupt-check? corrupt-check-time compact-hash-check-enabled? compact-hash-check-time",
        NoEffect("servers always compare their data, and one that differs stops serving")),
    ("enable-lease-checkpoint? enable-lease-checkpoint-persist?", NoEffect("keep-alives are always replicated")),
    ("feature-gates downgrade-check-time v2-deprecation", NoEffect("it controls etcd's own features and upgrades")),
    ("enable-v2? enable-v2v3", NoEffect("the v2 API is not served")),
    ("grpc-keepalive-min-time grpc-keepalive-interval grpc-keepalive-timeout max-concurrent-streams socket-reuse-port? \
      socket-reuse-address?", NoEffect("the connection settings are fixed, with 16384 streams per connection")),
    ("bcrypt-cost", NoEffect("new passwords are hashed at cost 10")),
    ("client-cert-file client-key-file", NoEffect("the gateway makes no connections of its own")),
    ("unsafe-no-fsync?", NoEffect("a write is never acknowledged before it is on disk")),
    ("logger log-package-levels enable-log-rotation? log-rotation-config-json warning-apply-duration \
      warning-unary-request-duration", NoEffect("see `quorate serve --help` for the QUORATE_LOG_* variables")),
    ("metrics enable-pprof? enable-distributed-tracing? distributed-tracing-address distributed-tracing-service-name \
      distributed-tracing-instance-id distributed-tracing-sampling-rate",
        NoEffect("all metrics are always exported, and there are no profiles or traces")),
    ("discovery-fallback discovery-proxy discovery-srv-name discovery-dial-timeout \
      discovery-request-timeout discovery-keepalive-time discovery-keepalive-timeout discovery-insecure-transport? \
      discovery-insecure-skip-tls-verify? discovery-cert discovery-key discovery-cacert discovery-user discovery-password \
      proxy-failure-wait proxy-refresh-interval proxy-dial-timeout proxy-write-timeout proxy-read-timeout",
        NoEffect("it belongs to a feature that is not supported")),
    ("discovery discovery-srv discovery-token discovery-endpoints", Refused("list the members in --initial-cluster")),
    ("proxy", Refused("point the clients at the members")),
    ("auto-tls? peer-auto-tls? self-signed-cert-validity client-crl-file peer-crl-file client-cert-allowed-cn \
      client-cert-allowed-hostname peer-cert-allowed-cn peer-cert-allowed-hostname", Used),
    ("peer-client-cert-file peer-client-key-file", Refused("use one peer certificate for both directions")),
    ("host-whitelist", Refused("enable TLS or authentication instead")),
    // A variable of some images, whose scripts enable authentication with it.
    ("root-password", Refused("enable authentication with `etcdctl auth enable`")),
];

/// Values with which a refused flag asks for nothing.
const OFF: [&str; 5] = ["", "false", "0", "off", "*"];
const VARIABLE_PREFIX: &str = "ETCD_";

struct Given {
    value: String,
    /// As the operator has written it: `--name` or `ETCD_NAME`.
    source: String,
}

/// The flags that are translated.
#[derive(Default)]
pub(super) struct Flags {
    given: BTreeMap<&'static str, Given>,
    /// The values of `--set`.
    pub(super) settings: Vec<String>,
    /// Warnings for the log.
    pub(super) notes: Vec<String>,
}

struct Known {
    name: &'static str,
    is_switch: bool,
    meaning: Meaning,
}

fn all_known() -> impl Iterator<Item = Known> {
    FLAGS.iter().flat_map(|(names, meaning)| {
        names.split_whitespace().map(|name| Known {
            name: name.trim_end_matches('?'),
            is_switch: name.ends_with('?'),
            meaning: *meaning,
        })
    })
}

fn find(name: &str) -> Option<Known> {
    let name = if name == "h" { "help" } else { name };
    let name = name.strip_prefix("experimental-").unwrap_or(name);
    all_known().find(|known| known.name == name)
}

fn unknown(source: &str, name: &str) -> String {
    let distance = |known: &Known| strsim::damerau_levenshtein(known.name, name);
    let nearest = all_known()
        .min_by_key(distance)
        .filter(|it| distance(it) <= 2);
    let hint = nearest.map_or_else(String::new, |it| format!(" (did you mean {}?)", it.name));
    format!("{source} is not a setting of etcd 3.4 to 3.7{hint}")
}

impl Flags {
    /// Flags take precedence over variables. A configuration file replaces both, as in etcd.
    pub(super) fn read(
        arguments: Vec<OsString>,
        variables: impl Iterator<Item = (OsString, OsString)>,
    ) -> Result<Self, Failure> {
        let mut flags = Self::default();
        flags.read_variables(variables);
        flags.read_arguments(arguments)?;
        let file = flags
            .given
            .remove("config-file")
            .filter(|it| !it.value.is_empty());
        if let Some(file) = file {
            let replaced = flags
                .given
                .extract_if(.., |name, _| !ACTIONS.contains(name));
            let replaced: Vec<String> = replaced.map(|(_, given)| given.source).collect();
            if !replaced.is_empty() {
                let replaced = replaced.join(", ");
                flags.notes.push(format!(
                    "{} takes precedence; ignoring {replaced}",
                    file.value
                ));
            }
            flags.read_file(&file.value)?;
        }
        flags.account()?;
        Ok(flags)
    }

    fn read_variables(&mut self, variables: impl Iterator<Item = (OsString, OsString)>) {
        for (source, value) in variables {
            let (source, value) = (source.to_string_lossy(), value.to_string_lossy());
            let Some(name) = source
                .strip_prefix(VARIABLE_PREFIX)
                .filter(|_| !value.is_empty())
            else {
                continue;
            };
            let name = name.to_ascii_lowercase().replace('_', "-");
            // Images use ETCD_VERSION for the version that they install.
            match find(&name).filter(|it| !ACTIONS.contains(&it.name)) {
                Some(known) => self.set(known.name, &value, &source),
                // Kubernetes sets these for a service whose name begins with etcd.
                None if name.contains("service-")
                    || name.contains("port-")
                    || name.ends_with("port") => {}
                None => self
                    .notes
                    .push(format!("{}; ignoring it", unknown(&source, &name))),
            }
        }
    }

    /// In the syntax of Go's `flag` package.
    fn read_arguments(&mut self, arguments: Vec<OsString>) -> Result<(), Failure> {
        let text = |argument: OsString| {
            let text = argument.into_string();
            text.map_err(|argument| failure!(Usage: "the argument {argument:?} is not valid UTF-8"))
        };
        let mut arguments = arguments.into_iter().map(text);
        while let Some(argument) = arguments.next().transpose()? {
            let Some(flag) = argument.strip_prefix("--").or(argument.strip_prefix('-')) else {
                bail!(Usage: "unexpected argument {argument:?}: write a switch as --flag or --flag=false");
            };
            let (name, value) = flag
                .split_once('=')
                .map_or((flag, None), |(name, value)| (name, Some(value)));
            let (known, source) = (find(name), format!("--{name}"));
            if known.is_none() && name != "set" {
                bail!(Usage: "{}: see 'quorate etcd --help'", unknown(&source, name));
            }
            let value = match value {
                Some(value) => value.to_owned(),
                None if known.as_ref().is_some_and(|it| it.is_switch) => "true".to_owned(),
                None => arguments
                    .next()
                    .ok_or_else(|| failure!(Usage: "{source} needs a value"))??,
            };
            match known {
                Some(known) => self.set(known.name, &value, &source),
                None => self.settings.push(value),
            }
        }
        Ok(())
    }

    fn read_file(&mut self, path: &str) -> Result<(), Failure> {
        let invalid = |why: &dyn std::fmt::Display| {
            let why = why.to_string();
            failure!(Usage: "--config-file {path}: {}", why.lines().next().unwrap_or_default())
        };
        let bytes = std::fs::read(path).map_err(|error| invalid(&error))?;
        let text = encoding::decode(&bytes).map_err(|error| invalid(&error))?;
        let options = serde_saphyr::options! { duplicate_keys: DuplicateKeyPolicy::LastWins };
        let documents: Vec<Option<BTreeMap<String, Value>>> =
            serde_saphyr::from_str_multiple_with_options(&text, options)
                .map_err(|error| invalid(&error))?;
        // etcd reads only the first document.
        let document = documents.into_iter().next().flatten().unwrap_or_default();
        encoding::check_parsed(&format!("{document:?}"), &text).map_err(|error| invalid(&error))?;
        for (key, value) in document {
            // etcd ignores the case of keys.
            let key = key.to_ascii_lowercase();
            let prefix = match (key.as_str(), &value) {
                ("client-transport-security", Value::Object(_)) => "client-",
                ("peer-transport-security", Value::Object(_)) => "peer-",
                ("socket-options", Value::Object(_)) => "socket-",
                _ => {
                    self.read_key(path, &key, &value);
                    continue;
                }
            };
            for (key, value) in value.as_object().into_iter().flatten() {
                let key = key.to_ascii_lowercase();
                let name = match (prefix, key.as_str()) {
                    (_, "allowed-cn" | "allowed-hostname") => format!("{prefix}cert-{key}"),
                    ("peer-" | "socket-", _) => format!("{prefix}{key}"),
                    _ => key.clone(),
                };
                self.read_key(path, &name, value);
            }
        }
        Ok(())
    }

    fn read_key(&mut self, path: &str, key: &str, value: &Value) {
        let scalar = |value: &Value| match value {
            Value::String(text) => text.clone(),
            // Helm writes large integers with an exponent. A whole `f64` prints without one.
            Value::Number(number) if number.is_f64() => {
                number.as_f64().unwrap_or_default().to_string()
            }
            value => value.to_string(),
        };
        let text = match value {
            Value::Null => return,
            Value::Array(items) => items.iter().map(scalar).collect::<Vec<_>>().join(","),
            // In the file, a duration without a unit is in nanoseconds.
            Value::Number(_) if key.ends_with("progress-notify-interval") => {
                format!("{}ns", scalar(value))
            }
            value => scalar(value),
        };
        let source = format!("{key} in {path}");
        match find(key).filter(|it| !ACTIONS.contains(&it.name)) {
            Some(known) => self.set(known.name, &text, &source),
            None if text.is_empty() => {}
            None => self
                .notes
                .push(format!("{}; ignoring it", unknown(&source, key))),
        }
    }

    fn set(&mut self, name: &'static str, value: &str, source: &str) {
        let (value, source) = (value.trim().to_owned(), source.to_owned());
        self.given.insert(name, Given { value, source });
    }

    /// Reports every flag that is not translated.
    fn account(&mut self) -> Result<(), Failure> {
        for known in all_known() {
            let Some(Given { value, source }) = self.given.get(known.name) else {
                continue;
            };
            match known.meaning {
                NoEffect(why) if !value.is_empty() => {
                    self.notes.push(format!("{source} has no effect: {why}"));
                }
                Refused(advice) if !OFF.contains(&&*value.to_ascii_lowercase()) => {
                    bail!(Usage: "{source} is not supported: remove it, and {advice}")
                }
                _ => {}
            }
        }
        Ok(())
    }

    /// The value of a flag, unless it is missing or empty.
    pub(super) fn get(&self, name: &str) -> Option<&str> {
        let value = self.given.get(name).map(|given| given.value.as_str());
        value.filter(|value| !value.is_empty())
    }

    /// The items of a comma-separated value.
    pub(super) fn list(&self, name: &str) -> Vec<&str> {
        let items = self.get(name).unwrap_or_default().split(',').map(str::trim);
        items.filter(|item| !item.is_empty()).collect()
    }

    pub(super) fn is_on(&self, name: &str) -> Result<bool, Failure> {
        match self.get(name).map(str::to_ascii_lowercase).as_deref() {
            None | Some("false" | "f" | "0") => Ok(false),
            Some("true" | "t" | "1") => Ok(true),
            Some(_) => Err(self.invalid(name, "expected true or false")),
        }
    }

    /// What the operator knows a flag by.
    pub(super) fn source(&self, name: &str) -> String {
        let given = self.given.get(name);
        given.map_or_else(|| format!("--{name}"), |given| given.source.clone())
    }

    pub(super) fn invalid(&self, name: &str, why: impl std::fmt::Display) -> Failure {
        let value = self
            .get(name)
            .map_or_else(String::new, |value| format!(" {value:?}"));
        failure!(Usage: "{}{value}: {why}", self.source(name))
    }
}
