//! Who uses what: rates by client and by namespace, for both ports and all servers.

use maud::{Html, html};
use quorate_server::traffic::Rates;

use crate::page::{Shown, bytes, count, foreign, link, said, table};
use crate::visit::Visit;

const LINES_MAX: usize = 50;

fn cells(rates: &Rates) -> [Html; 4] {
    [
        said(count(rates.writes_per_second)),
        said(count(rates.reads_per_second)),
        said(bytes(rates.write_bytes_per_second)),
        said(bytes(rates.read_bytes_per_second)),
    ]
}

pub(crate) async fn all(visit: &Visit) -> Shown {
    // It names users and paths.
    let usage = visit.may_read()?.usage().await;
    let clients = usage.clients.iter().take(LINES_MAX).map(|it| {
        let [writes, reads, written, read] = cells(&it.rates);
        [
            match &*it.protocol {
                "zookeeper" => html! { a href=(link("sessions", &[("address", &it.address)])) title="Its sessions" { (it.address) } },
                _ => said(&it.address),
            },
            foreign(if it.user.is_empty() { "–" } else { &it.user }),
            said(&it.protocol),
            writes,
            reads,
            written,
            read,
            said(count(it.rates.limited_per_second)),
            said(count(it.sessions)),
            said(count(it.watches)),
        ]
    });
    let namespaces = usage.namespaces.iter().take(LINES_MAX).map(|it| {
        let [writes, reads, written, read] = cells(&it.rates);
        [foreign(&it.namespace), writes, reads, written, read]
    });
    let headings = [
        "Address",
        "User",
        "Port",
        "Writes/s",
        "Reads/s",
        "Written/s",
        "Read/s",
        "Limited/s",
        "Sessions",
        "Watches",
    ];
    Ok(html! {
        h1 { "Usage" }
        @for server in &usage.missing_servers {
            p.trouble { "The clients of server " (server) " are missing: it is not responding." }
        }
        h2 { "Busiest clients" }
        (table(headings, clients, "No client is connected."))
        h2 { "Busiest namespaces" }
        (table(["Namespace", "Writes/s", "Reads/s", "Written/s", "Read/s"], namespaces, "No requests in the last second."))
        p.none { "To slow down or stop a client, use " code { "quorate limits set" } "." }
    })
}
