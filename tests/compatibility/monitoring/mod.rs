//! What monitoring systems see: the names that ZooKeeper has, and a real Prometheus that scrapes three servers and
//! is asked all that the dashboard and the alerts in `docs/monitoring` ask.

mod load;
mod names;
mod page;
mod prometheus;
mod questions;

use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;

use quorate_tests::ensemble::Ensemble;
use quorate_tests::http;
use quorate_tests::server::Product;

/// Where servers have their metrics: each has an address of its own.
const METRICS_PORT: u16 = 7000;

/// Servers that are not started yet, and will show their metrics.
fn servers(number: u64) -> Ensemble {
    let mut ensemble = Ensemble::new(Product::Quorate, number, None).unwrap();
    let provider = "org.apache.zookeeper.metrics.prometheus.PrometheusMetricsProvider";
    ensemble.set("metricsProvider.className", provider);
    ensemble.set("metricsProvider.httpPort", &METRICS_PORT.to_string());
    let ids = ensemble.ids();
    for id in &ids {
        let host = ensemble.address(*id).ip();
        let mut lines = ensemble.member_lines(&ids);
        lines.push(format!("metricsProvider.httpHost={host}"));
        ensemble.set_lines(*id, Some(lines));
    }
    ensemble
}

/// A page, if the answer is a good one.
fn get(address: SocketAddr, path: &str) -> io::Result<String> {
    match http::get(address, path)? {
        answer if answer.status == 200 => Ok(answer.body),
        answer => Err(io::Error::other(format!("{path}: {answer:?}"))),
    }
}

/// A file of this project.
fn file(path: &str) -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR"))
        .join("..")
        .join(path)
}
