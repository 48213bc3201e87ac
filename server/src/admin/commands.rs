//! The table of the admin port's commands, with the authority that each needs. `tests/end-to-end/entry_points/README.md` has the same rows.

use std::sync::atomic::Ordering::Relaxed;

use super::answers::{self, Data};
use super::json::Json;
use super::listings::Listed;
use super::metrics::prometheus::decoded;
use super::visitor::Visitor;
use super::{limits, sessions};
use crate::serving::node::Node;

/// The HTTP method that a command requires.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Method {
    Get,
    Post,
}

/// Who may run a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Access {
    Anybody,
    /// Local clients, and authorized remote clients. The command resets statistics or names users, and changes no data.
    Nearby,
    Authorized,
    /// Authorized clients that may also read etcd's data. The command returns or replaces both data sets.
    AuthorizedForKeys,
}

/// What a command does.
#[derive(Clone, Copy)]
pub(super) enum Act {
    /// Reports on the process, and needs no running server.
    OfTheProcess(fn() -> Data),
    /// Reports on a server that is serving clients.
    Look(fn(&Node) -> Data),
    /// Like `Look`, but receives the query string and may fail.
    Ask(fn(&Node, &Query) -> Result<Data, String>),
    /// Like `Look`, for a response whose size depends on clients.
    List(Listed, fn(&Node, &Visitor) -> Data),
    Monitor,
    Limits,
    Backup,
    History,
    Snapshot,
    Restore,
    MoveLeader,
    Drain,
    Undrain,
    EndSession,
    ChangeLimits(limits::Edit),
    Usage,
    Locks,
    LockHistory,
}

impl Act {
    /// Returns true if the response may name paths that ACLs hide from some visitors.
    pub(super) fn names_paths(self) -> bool {
        matches!(
            self,
            Self::List(Listed::Ephemerals | Listed::Watches, _)
                | Self::Monitor
                | Self::Limits
                | Self::Usage
        )
    }
}

/// A command.
pub(super) struct Command {
    /// The name and its aliases. Responses use the first.
    pub(super) names: &'static [&'static str],
    pub(super) method: Method,
    pub(super) access: Access,
    pub(super) act: Act,
}

const fn look(names: &'static [&'static str], look: fn(&Node) -> Data) -> Command {
    open(names, Act::Look(look))
}

const fn list(
    names: &'static [&'static str],
    listed: Listed,
    rows: fn(&Node, &Visitor) -> Data,
) -> Command {
    open(names, Act::List(listed, rows))
}

const fn reset(names: &'static [&'static str], reset: fn(&Node) -> Data) -> Command {
    Command {
        access: Access::Nearby,
        ..look(names, reset)
    }
}

const fn act(method: Method, names: &'static [&'static str], act: Act) -> Command {
    Command {
        names,
        method,
        access: Access::Authorized,
        act,
    }
}

const fn on_all_data(method: Method, names: &'static [&'static str], does: Act) -> Command {
    Command {
        access: Access::AuthorizedForKeys,
        ..act(method, names, does)
    }
}

const fn open(names: &'static [&'static str], act: Act) -> Command {
    Command {
        names,
        method: Method::Get,
        access: Access::Anybody,
        act,
    }
}

/// All commands, in the order in which the index page lists them.
pub(super) static COMMANDS: &[Command] = &[
    on_all_data(Method::Get, &["backup"], Act::Backup),
    look(&["configuration", "conf", "config"], answers::configuration),
    reset(&["connection_stat_reset", "crst"], reset_connections),
    list(
        &["connections", "cons"],
        Listed::Connections,
        answers::connections,
    ),
    look(&["dirs"], answers::dirs),
    act(Method::Post, &["drain"], Act::Drain),
    list(&["dump"], Listed::Ephemerals, answers::dump),
    act(Method::Post, &["end_session"], Act::EndSession),
    act(
        Method::Post,
        &["enforce_quotas"],
        Act::ChangeLimits(limits::enforce_quotas),
    ),
    open(
        &["environment", "env", "envi"],
        Act::OfTheProcess(answers::environment),
    ),
    look(&["get_trace_mask", "gtmk"], |server| {
        answers::trace_mask(server.trace_mask.load(Relaxed))
    }),
    look(&["hash"], answers::digests),
    on_all_data(Method::Get, &["history"], Act::History),
    look(
        &["initial_configuration", "icfg"],
        answers::initial_configuration,
    ),
    look(&["is_read_only", "isro"], answers::is_read_only),
    look(&["last_snapshot", "lsnp"], answers::last_snapshot),
    open(
        &["leader", "lead"],
        Act::Ask(|server, _| {
            // ZooKeeper's error message on a standalone server.
            answers::leader(server).ok_or_else(|| "server is not initialized".to_owned())
        }),
    ),
    open(&["limits"], Act::Limits),
    act(Method::Get, &["lock_history"], Act::LockHistory),
    act(Method::Get, &["locks"], Act::Locks),
    open(&["monitor", "mntr"], Act::Monitor),
    act(
        Method::Post,
        &["move_leader", "move-leader"],
        Act::MoveLeader,
    ),
    // A no-op: there are no per-observer counters.
    reset(&["observer_connection_stat_reset", "orst"], |_| Data::new()),
    look(&["observers", "obsr"], answers::observers),
    act(
        Method::Post,
        &["remove_limits"],
        Act::ChangeLimits(limits::remove),
    ),
    act(Method::Post, &["restore", "rest"], Act::Restore),
    look(&["ruok"], |_| Data::new()),
    look(&["server_stats", "srvr"], answers::server_stats),
    list(&["sessions"], Listed::Sessions, sessions::list),
    act(
        Method::Post,
        &["set_limits"],
        Act::ChangeLimits(limits::set),
    ),
    Command {
        access: Access::Nearby,
        ..open(&["set_trace_mask", "stmk"], Act::Ask(set_trace_mask))
    },
    act(Method::Get, &["snapshot", "snap"], Act::Snapshot),
    reset(&["stat_reset", "srst"], reset_figures),
    list(&["stats", "stat"], Listed::Connections, answers::stats),
    open(
        &["system_properties", "sysp"],
        Act::OfTheProcess(answers::system_properties),
    ),
    act(Method::Post, &["undrain"], Act::Undrain),
    Command {
        access: Access::Nearby,
        ..open(&["usage"], Act::Usage)
    },
    look(&["voting_view"], answers::voting_view),
    look(&["watch_summary", "wchs"], answers::watch_summary),
    list(&["watches", "wchc"], Listed::Watches, answers::watches),
    list(
        &["watches_by_path", "wchp"],
        Listed::Watches,
        answers::watches_by_path,
    ),
    look(&["zabstate"], answers::zab_state),
];

/// Finds a command by its name or an alias.
pub(super) fn find(name: &str) -> Option<&'static Command> {
    COMMANDS
        .iter()
        .find(|command| command.names.contains(&name))
}

fn reset_connections(server: &Node) -> Data {
    for outbox in server.replica.connections().values() {
        outbox.lock().reset_stats();
    }
    Data::new()
}

fn reset_figures(server: &Node) -> Data {
    server.metrics.reset();
    Data::new()
}

/// Sets the trace mask from a query such as `traceMask=306`.
fn set_trace_mask(server: &Node, query: &Query) -> Result<Data, String> {
    let given = query.value("traceMask");
    let given = given.ok_or("setTraceMask requires long traceMask argument")?;
    let mask = given
        .parse()
        .map_err(|_| format!("setTraceMask requires long traceMask argument, got {given}"))?;
    server.trace_mask.store(mask, Relaxed);
    Ok(answers::trace_mask(mask))
}

/// The raw query string of a URL, not percent-decoded.
#[derive(Clone, Debug, Default)]
pub(super) struct Query(String);

impl Query {
    pub(super) fn new(text: Option<&str>) -> Self {
        Self(text.unwrap_or_default().to_owned())
    }

    pub(super) fn names(&self) -> impl Iterator<Item = &str> {
        let pairs = self.0.split('&').filter(|pair| !pair.is_empty());
        pairs.filter_map(|pair| pair.split('=').next())
    }

    /// The percent-decoded value; empty if there is none.
    pub(super) fn text(&self, name: &str) -> String {
        decoded(&self.value(name).unwrap_or_default().replace('+', " "))
    }

    pub(super) fn value(&self, name: &str) -> Option<&str> {
        let mut pairs = self
            .0
            .split('&')
            .map(|pair| pair.split_once('=').unwrap_or((pair, "")));
        pairs.find_map(|(key, value)| (key == name).then_some(value))
    }
}

/// Renders a response as JSON, adding the `command` and `error` fields that every response has.
pub(super) fn render(command: &str, mut data: Data, error: Option<&str>) -> String {
    data.push(("command".to_owned(), command.into()));
    data.push((
        "error".to_owned(),
        error.map_or_else(Json::null, Json::from),
    ));
    Json::Object(data).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn command_names_are_unique_and_sorted() {
        let mut names: Vec<&str> = COMMANDS
            .iter()
            .flat_map(|command| command.names)
            .copied()
            .collect();
        let primary: Vec<&str> = COMMANDS.iter().map(|command| command.names[0]).collect();
        assert!(primary.is_sorted());
        let all = names.len();
        names.sort_unstable();
        names.dedup();
        assert_eq!(names.len(), all);
    }

    #[test]
    fn the_manual_has_the_table_of_commands() {
        crate::admin::manual::assert_has_table(COMMANDS.iter().map(|command| {
            let needs = match command.access {
                Access::Anybody => "Nothing",
                Access::Nearby => "Local client or administrator",
                Access::Authorized => "Administrator",
                Access::AuthorizedForKeys => "Administrator of both",
            };
            let method = format!("{:?}", command.method).to_uppercase();
            format!("| `{}` | {method} | {needs} |", command.names.join("`, `"))
        }));
    }

    #[test]
    fn render_uses_the_json_layout_that_scripts_match() {
        let answer = render("ruok", Data::new(), None);
        assert_eq!(
            answer,
            "{\n  \"command\" : \"ruok\",\n  \"error\" : null\n}"
        );
    }

    #[test]
    fn query_value_matches_whole_parameter_names() {
        let query = Query::new(Some("verbose&traceMask=306&streaming=false"));
        assert_eq!(query.value("traceMask"), Some("306"));
        assert_eq!(query.value("verbose"), Some(""));
        assert_eq!(query.value("mask"), None);
    }
}
