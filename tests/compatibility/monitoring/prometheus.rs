//! A real Prometheus, on loopback, that scrapes three servers.

use std::fmt::Write as _;
use std::fs;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::thread;

use quorate_ports::reserve_port;
use quorate_tests::environment::isolated;
use quorate_tests::prerequisites::{Need, require};
use quorate_tests::process::{Process, succeed};
use quorate_tests::this_test::{say, until};
use serde_json::Value;
use tempfile::TempDir;

use crate::monitoring::{METRICS_PORT, file, get, load, questions, servers};

struct Prometheus {
    address: SocketAddr,
    _process: Process,
    _folder: TempDir,
}

impl Prometheus {
    fn start(targets: &[SocketAddr]) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let targets: Vec<String> = targets.iter().map(ToString::to_string).collect();
        let config = format!(
            "global: {{scrape_interval: 1s}}\nscrape_configs:\n- job_name: zookeeper\n  static_configs:\n  - targets: {targets:?}\n"
        );
        let file = folder.path().join("prometheus.yml");
        fs::write(&file, config).unwrap();
        let address = SocketAddr::from((Ipv4Addr::LOCALHOST, reserve_port()));
        let mut command = isolated("prometheus");
        command
            .arg(format!("--config.file={}", file.display()))
            .arg(format!("--web.listen-address={address}"))
            .arg("--storage.tsdb.path=data")
            .current_dir(folder.path());
        let log = folder.path().join("prometheus.log");
        let process = Process::start("Prometheus", command, &log).unwrap();
        until(|| get(address, "/-/ready"));
        Self {
            address,
            _process: process,
            _folder: folder,
        }
    }

    /// All values that an expression has now.
    fn ask(&self, expression: &str) -> Vec<f64> {
        let mut path = "/api/v1/query?query=".to_owned();
        for byte in expression.bytes() {
            let _ = write!(path, "%{byte:02x}");
        }
        let answer = get(self.address, &path);
        let answer = answer.unwrap_or_else(|error| panic!("{expression}: {error}"));
        let answer: Value = serde_json::from_str(&answer).unwrap();
        let results = answer["data"]["result"].as_array().unwrap().iter();
        results
            .map(|result| result["value"][1].as_str().unwrap().parse().unwrap())
            .collect()
    }

    /// Waits until an expression has a value that is a number.
    fn wait_for(&self, expression: &str) {
        until(|| {
            let values = self.ask(expression);
            match values.iter().any(|value| !value.is_nan()) {
                true => Ok(()),
                false => Err(format!("{expression}: {values:?}")),
            }
        });
    }
}

#[test]
fn the_alerts_come_when_they_should() {
    require(&[Need::Prometheus]);
    for arguments in [
        ["check", "rules", "alerts.yml"],
        ["test", "rules", "alerts_test.yml"],
    ] {
        let mut promtool = isolated("promtool");
        succeed(
            promtool
                .args(arguments)
                .current_dir(file("docs/monitoring")),
        )
        .unwrap();
    }
}

/// A packaged chart cannot read files outside its directory.
#[test]
fn the_chart_has_a_current_copy_of_the_alerts() {
    let (original, copy) = (
        "docs/monitoring/alerts.yml",
        "packaging/helm/quorate/alerts.yml",
    );
    let read = |path: &str| fs::read_to_string(file(path)).unwrap();
    assert_eq!(read(original), read(copy), "copy {original} to {copy}");
}

#[test]
fn whatever_dashboards_and_alerts_ask_has_an_answer() {
    require(&[Need::Prometheus]);
    // A snapshot every second or so.
    let mut ensemble = servers(3).with("snapCount", "100");
    ensemble.start().unwrap();
    let addresses = ensemble.addresses();
    let metrics = |(_, address): &(u64, SocketAddr)| SocketAddr::new(address.ip(), METRICS_PORT);
    let targets: Vec<SocketAddr> = addresses.iter().map(metrics).collect();
    let prometheus = Prometheus::start(&targets);
    let stop = AtomicBool::new(false);
    thread::scope(|scope| {
        for (_, server) in &addresses {
            scope.spawn(|| load::run(*server, &stop));
        }
        let checked = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| {
            for expression in questions::of_the_dashboard() {
                prometheus.wait_for(&expression);
            }
            for expression in questions::of_the_alerts() {
                // These servers have none.
                if !expression.contains("certificate") && !expression.contains("backup") {
                    prometheus.wait_for(&expression);
                }
            }
            // While the servers are asked for more than they are, nothing is wrong with them.
            assert_eq!(prometheus.ask("min(quorate_serving)"), [1.0]);
            stock_dashboards(&prometheus);
        }));
        stop.store(true, Relaxed);
        if let Err(panic) = checked {
            std::panic::resume_unwind(panic);
        }
    });
}

/// Those that people have: what they ask for is there, but for what is listed with its reason.
fn stock_dashboards(prometheus: &Prometheus) {
    /// Labelled by servers or namespaces, of the Java virtual machine, or a quantile of something that is no time.
    const WITHOUT: &[&str] = &[
        "ack_latency_sum",
        "jvm_buffer_pool_capacity_bytes",
        "jvm_buffer_pool_used_bytes",
        "jvm_classes_loaded",
        "jvm_memory_bytes_committed",
        "jvm_memory_pool_allocated_bytes_total",
        "jvm_memory_pool_bytes_committed",
        "jvm_memory_pool_bytes_max",
        "jvm_memory_pool_bytes_used",
        "jvm_threads_daemon",
        "jvm_threads_deadlocked",
        "jvm_threads_peak",
        "jvm_threads_state",
        "learner_handler_qp_size_sum",
        "startup_txns_loaded",
    ];
    let text =
        fs::read_to_string(file("tests/compatibility/monitoring/stock-dashboards.txt")).unwrap();
    let names = text.lines().filter(|line| !line.starts_with('#'));
    let mut missing: Vec<&str> = names.collect();
    let all = missing.len();
    // Some are there only while a leader is.
    until(|| {
        missing.retain(|name| prometheus.ask(name).is_empty());
        (missing == WITHOUT)
            .then_some(())
            .ok_or(format!("{missing:?}"))
    });
    let (there, without) = (all - missing.len(), missing.len());
    say(&format!(
        "{there} metrics of stock dashboards have data, {without} have none"
    ));
}
