//! The servers of this ensemble, and those of all contexts.

use futures_util::future::join;
use maud::{Html, html};
use quorate_server::health::reports;
use quorate_server::peers::wire::ServerReport;
use quorate_server::raft::leadership::Leadership;
use quorate_server::serving::node::Node;

use crate::host::{Context, Glance};
use crate::page::{Shown, action, age, badge, bytes, count, maybe, moment, said, table, trouble};
use crate::text::escaped;
use crate::views::sessions::EtcdClients;
use crate::visit::Visit;

/// Returns true if the server's data is current.
pub(crate) fn has_quorum(server: &Node) -> bool {
    server.readiness.may_serve() && !matches!(server.consensus.leadership(), Leadership::Unknown)
}

pub(crate) async fn own(visit: &Visit) -> Shown {
    let server = visit.server()?;
    let (reports, etcd) = join(
        reports::collect(&server.health, &[], None),
        EtcdClients::of(&server),
    )
    .await;
    let own = u64::from(server.config.server_id);
    let leader = match server.consensus.leadership() {
        Leadership::Mine { .. } => Some(own),
        Leadership::Other { leader, .. } => Some(leader),
        Leadership::Unknown => None,
    };
    let newest = reports
        .values()
        .flatten()
        .map(|report| report.applied)
        .max()
        .unwrap_or(0);
    let listed = server.membership.listed();
    let diagnosis = server.health.diagnosis();
    let is_drained = server.drain.is_draining();
    let ms = |us: Option<u64>| maybe(us.map(|us| format!("{:.1} ms", us as f64 / 1000.0)));
    let row = |(id, report): (&u64, &Option<ServerReport>)| {
        let (report, member) = (
            report.as_ref(),
            listed.iter().find(|member| member.server == *id),
        );
        let health = diagnosis.members.get(id);
        let (is_draining, is_impaired) =
            health.map_or((false, false), |it| (it.is_draining, it.is_impaired));
        let may_lead =
            report.is_some_and(|it| it.role == "follower") && !is_draining && !is_impaired;
        let round_trips = health.iter().flat_map(|it| &it.round_trips_us);
        [
            html! { b { (id.max(&1)) } @if *id == own { " (this server)" } },
            match report.map(|it| &*it.role) {
                None => badge(false, "not responding"),
                Some("candidate") => badge(false, "no leader"),
                Some(role) if is_draining => badge(false, &format!("{role}, drained")),
                Some(role) if is_impaired => badge(false, &format!("{role}, impaired")),
                Some("leader") => html! { span.badge.first { "leader" } },
                Some(role) => badge(true, role),
            },
            maybe(member.and_then(|it| it.address.as_ref())),
            maybe(health.and_then(|it| it.zone.as_ref())),
            maybe(report.map(|it| it.term)),
            html! { span.path { (maybe(report.map(|it| format!("{:#x}", it.applied)))) } },
            maybe(report.map(|it| count(newest - it.applied))),
            ms(report.and_then(|it| it.write_us)),
            ms(report.and_then(|it| it.sync_us)),
            html! { @for (peer, us) in round_trips { div { "to " (peer) ": " (ms(Some(*us))) } } },
            maybe(report.and_then(|it| it.disk_free).map(bytes)),
            maybe(report.map(|it| count(it.connections))),
            maybe(report.map(|it| &it.version)),
            html! { @if may_lead { (action("move_leader", "Make leader", &[("to", &id.to_string())])) } },
        ]
    };
    let headings = [
        "Server",
        "Role",
        "Address",
        "Zone",
        "Epoch",
        "Applied",
        "Lag",
        "Write p99",
        "Sync p99",
        "Round trips",
        "Disk free",
        "Clients",
        "Version",
        "",
    ];
    let mut figures = server.replica.inspect(|state| {
        let mut figures = vec![
            ("Znodes", count(state.node_count() - 1)),
            ("Ephemerals", count(state.ephemeral_count())),
            ("Sessions", count(state.session_count())),
        ];
        if let Some(store) = state.kv() {
            figures.push(("etcd keys", count(store.key_count())));
            figures.push(("etcd leases", count(store.leases().len())));
        }
        figures
    });
    figures.extend(etcd.map(|clients| ("etcd connections", clients.connections())));
    let (heard, past) = (
        reports.values().flatten().count(),
        visit.console.past.lock(),
    );
    let events = past
        .events
        .iter()
        .rev()
        .map(|(ms, what)| [said(moment(*ms)), said(what)]);
    let responds = |id: u64| reports.get(&id).is_some_and(Option::is_some);
    let voters = listed.iter().filter(|it| it.votes);
    let voters = Vec::from_iter(voters.map(|it| (it.server, responds(it.server))));
    let host = &visit.console.host;
    let tolerance = host.tolerance(&diagnosis, &voters, has_quorum(&server));
    let silent = Vec::from_iter(
        listed
            .iter()
            .filter(|it| reports.get(&it.server) == Some(&None)),
    );
    Ok(html! {
        h1 { "Ensemble " @match leader {
            None => (badge(false, "no leader: writes are unavailable")),
            Some(_) if heard < reports.len() => (badge(false, &format!("{heard} of {} servers responding", reports.len()))),
            Some(_) => (badge(true, "all servers responding")),
        } }
        @if silent.is_empty() && tolerance.problem.is_none() && tolerance.advice.is_none() {
            @if voters.len() > 1 { p.none { (tolerance.summary) "." } }
        } @else {
            div.trouble role="alert" {
                b { (tolerance.summary) "." }
                ul {
                    @for member in &silent {
                        li {
                            "Server " (member.server) @if let Some(address) = &member.address { " (" (address) ")" } " is not responding"
                            @match past.heard.get(&member.server) {
                                Some(ms) => { "; it last did at " (moment(*ms)) ", " (age(*ms)) " ago." },
                                None if member.votes => ", and has not since this server started.",
                                None => ".",
                            }
                        }
                    }
                    @if let Some(problem) = &tolerance.problem { li { "Problem: " (problem) "." } }
                    @if let Some(advice) = tolerance.advice { li { "What to do: " (advice) "." } }
                }
            }
        }
        dl.figures { @for (name, number) in figures { div { dt { (name) } dd { (number) } } } }
        h2 { "Servers" }
        div.servers { (table(headings, reports.iter().map(row), "")) }
        p.none { "Lag is in log entries. Latencies cover the last few minutes. Clients are ZooKeeper connections." }
        @for finding in &diagnosis.findings {
            p { (badge(false, if finding.is_fault { "fault" } else { "slow" })) " " (finding.explanation) }
        }
        p { @if is_drained {
            (badge(false, "this server is drained")) " " (action("undrain", "Undrain this server", &[]))
        } @else if server.is_ensemble() { (action("drain", "Drain this server", &[])) } }
        h2 { "Election and membership history" }
        (table(["Time (seen by this server)", "Event"], events, "No events yet."))
    })
}

pub(crate) async fn of_contexts(visit: &Visit) -> Shown {
    let (path, contexts) = visit.console.host.contexts().await?;
    let cards: Vec<_> = contexts.into_iter().map(card).collect();
    Ok(html! {
        h1 { "Contexts" }
        p.none {
            "Ensembles that " code { "quorate contexts" } " lists for the user that runs this server, from " code { (path.display()) } "."
            @if cards.is_empty() { " No contexts are defined." }
        }
        div.cards { @for card in cards { (card) } }
    })
}

fn card(Context { name, servers }: Context) -> Html {
    let servers = match servers {
        Ok(servers) => servers,
        Err(failure) => return html! { section { h2 { (name) } (trouble(&failure)) } },
    };
    let serving = servers
        .iter()
        .filter(|(_, it)| it.as_ref().is_ok_and(|it| it.takes_writes))
        .count();
    let row = |(address, glance): &(String, Result<Glance, String>)| {
        let it = glance.as_ref().ok();
        [
            said(address),
            glance.as_ref().map_or_else(
                |why| badge(false, &escaped(why)),
                |it| badge(it.takes_writes, &it.role),
            ),
            maybe(it.and_then(|it| it.zxid).map(|zxid| format!("{zxid:#x}"))),
            maybe(it.and_then(|it| it.connections).map(count)),
            maybe(it.and_then(|it| it.version.as_ref())),
        ]
    };
    html! {
        section {
            h2 { (name) " " (badge(serving == servers.len(), &format!("{serving} of {} serving", servers.len()))) }
            (table(["Server", "Role", "Zxid", "Clients", "Version"], servers.iter().map(row), ""))
        }
    }
}
