//! The page of metrics: its form, its bounds, and what it costs.

use std::collections::BTreeSet;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};

use quorate_tests::client::{Connection, EPHEMERAL, create, exists};
use quorate_tests::ensemble::Ensemble;
use quorate_tests::this_test::{say, until};

use crate::monitoring::{METRICS_PORT, get, servers};

fn metrics_of(ensemble: &Ensemble, id: u64) -> SocketAddr {
    SocketAddr::new(ensemble.address(id).ip(), METRICS_PORT)
}

/// The value of a metric without labels.
fn value(page: &str, name: &str) -> f64 {
    let line = page.lines().find_map(|line| {
        let (found, value) = line.split_once(' ')?;
        (found == name).then_some(value)
    });
    line.unwrap_or_else(|| panic!("{name}:\n{page}"))
        .parse()
        .unwrap()
}

#[test]
fn each_name_comes_once_with_its_kind_and_before_its_values() {
    let mut ensemble = servers(1);
    ensemble.start().unwrap();
    let page = until(|| get(metrics_of(&ensemble, 1), "/metrics"));
    let mut known = BTreeSet::new();
    let mut current = "";
    for line in page.lines() {
        if let Some(rest) = line.strip_prefix("# TYPE ") {
            current = rest.split(' ').next().unwrap();
            assert!(known.insert(current), "{current} comes twice");
        } else if !line.starts_with("# HELP ") {
            let (name, value) = line.rsplit_once(' ').unwrap();
            let name = name.split('{').next().unwrap();
            assert!(name.starts_with(current), "{line} belongs to {current}");
            assert!(value.parse::<f64>().is_ok(), "{line}");
        }
    }
    assert!(known.len() > 150, "{known:?}");
}

/// A monitoring system that hangs, and strangers that knock, keep nobody from the metrics.
#[test]
fn connections_that_say_nothing_do_not_keep_others_out() {
    let mut ensemble = servers(1);
    ensemble.start().unwrap();
    let address = metrics_of(&ensemble, 1);
    until(|| get(address, "/metrics"));
    let silent = [(); 500].map(|()| TcpStream::connect(address).unwrap());
    assert!(get(address, "/metrics").unwrap().contains("\nuptime "));
    let mut rude = TcpStream::connect(address).unwrap();
    let no_http = b"\x16\x03\x01 this is no HTTP\r\n\r\n";
    rude.write_all(no_http).unwrap();
    // Refused, or closed.
    drop(rude.read_to_end(&mut Vec::new()));
    assert!(get(address, "/").is_err());
    assert!(get(address, "/metrics").unwrap().contains("\nuptime "));
    drop(silent);
}

/// Clients are served as if nobody looked.
#[test]
fn a_scrape_with_a_hundred_thousand_watches_takes_little_cpu_time_and_memory() {
    const WATCHES: usize = 100_000;
    const AT_ONCE: usize = 1_000;
    let mut ensemble = servers(1);
    ensemble.start().unwrap();
    let address = metrics_of(&ensemble, 1);
    let mut watcher = Connection::open(ensemble.address(1), 60_000).unwrap();
    for first in (0..WATCHES).step_by(AT_ONCE) {
        let paths = first..first + AT_ONCE;
        let requests = paths.map(|path| exists(&format!("/watched/{path}"), true));
        watcher.ask_all(&requests.collect::<Vec<_>>());
    }
    let mut client = Connection::open(ensemble.address(1), 60_000).unwrap();
    client.ask(&create("/e", b"", EPHEMERAL));
    let page = until(|| get(address, "/metrics"));
    assert!(value(&page, "watch_count") >= 100_000.0);
    let resident = value(&page, "process_resident_memory_bytes");
    let cpu_seconds = value(&page, "process_cpu_seconds_total");

    const SCRAPES: u32 = 50;
    for _ in 0..SCRAPES {
        get(address, "/metrics").unwrap();
        assert_eq!(client.ask(&exists("/e", false)).code(), 0);
    }
    let page = get(address, "/metrics").unwrap();
    let grown = value(&page, "process_resident_memory_bytes") - resident;
    let cpu_seconds =
        (value(&page, "process_cpu_seconds_total") - cpu_seconds) / f64::from(SCRAPES);
    say(&format!(
        "{cpu_seconds:.3} s of CPU time for a scrape, {grown} bytes more"
    ));
    // CPU time does not depend on the machine's load. The limit allows for a debug build.
    assert!(cpu_seconds < 0.25);
    assert!(grown < 16e6);
}
