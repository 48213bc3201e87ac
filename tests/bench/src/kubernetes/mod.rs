//! The largest Kubernetes cluster whose load a system sustains, for Quorate and etcd.
//!
//! The systems take turns. Each run climbs a ladder of cluster sizes on one growing store, and stops at the
//! first size at which the write p99 reaches 50 ms or a request fails. A wrong response ends the whole benchmark.

mod cluster;
mod step;
mod watchers;
mod writers;

use std::fmt::Write as _;
use std::slice;
use std::time::Duration;

use anyhow::{Result, ensure};
use clap::builder::{PossibleValuesParser, TypedValueParser as _};
use clap::{Args, value_parser};

use self::cluster::Cluster;
use self::step::{API_SERVERS, Figures};
use crate::compare::{heading, wait_until_quiet};
use crate::error::WrongAnswer;
use crate::etcd::channel::Channel;
use crate::etcd::list::PAGE_KEYS;
use crate::samples::SampleFile;
use crate::servers::{Programs, Servers, System};
use crate::table::{failure, markdown, percentile};
use crate::{parse_positive_seconds, report_progress, snapshots};

const WRITE_P99_LIMIT: Duration = Duration::from_millis(50);
const LADDER: &str = "2500,5000,10000,15000,20000,30000,45000,60000,80000,100000,150000";
const COLUMNS: &str = "System | Run | Nodes | Pods | Writes/s | Write p50 (ms) | Write p99 (ms) | List (s) \
                       | Server CPU (cores) | Generator CPU (cores) | Peak memory (MiB) | Result";

#[derive(Args, Debug)]
pub(crate) struct KubernetesArgs {
    /// Cluster sizes of at least 10 nodes, in ascending order, separated by commas
    #[arg(long, value_delimiter = ',', default_value = LADDER, value_parser = value_parser!(u32).range(10..=10_000_000))]
    nodes: Vec<u32>,
    /// Seconds to measure each size; a list that takes longer extends the step
    #[arg(long, default_value_t = 15.0, value_parser = parse_positive_seconds)]
    seconds: f64,
    /// Runs of each system, each on new servers; the report gives the median and range of the largest sustained size
    #[arg(long, default_value_t = 1, value_parser = value_parser!(u32).range(1..))]
    runs: u32,
    /// Servers of each system
    #[arg(long, default_value_t = 1, value_parser = PossibleValuesParser::new(["1", "3"]).try_map(|count| count.parse::<usize>()))]
    servers: usize,
    /// Size of a pod
    #[arg(long, default_value_t = 1024, value_parser = value_parser!(u32).range(1..=1 << 20))]
    pod_bytes: u32,
    /// Pods per page of a list
    #[arg(long, default_value_t = PAGE_KEYS, value_parser = value_parser!(u64).range(1..=100_000))]
    page_keys: u64,
    /// Systems to measure, separated by commas: etcd, quorate or before. Default: etcd and quorate, plus before if --before is given
    #[arg(long, value_delimiter = ',', value_parser = System::parse_with_etcd_api)]
    systems: Vec<System>,
    #[command(flatten)]
    samples: SampleFile,
    #[command(flatten)]
    programs: Programs,
}

#[derive(Debug)]
struct Step {
    nodes: usize,
    figures: Result<Figures>,
}

impl Step {
    fn is_sustained(&self) -> bool {
        matches!(self.figures, Ok(figures) if figures.write_p99 < WRITE_P99_LIMIT)
    }

    fn samples(&self) -> [(&'static str, f64); 3] {
        let of = |value: fn(&Figures) -> f64| self.figures.as_ref().map_or(f64::NAN, value);
        [
            ("write p99 ms", of(|it| it.write_p99.as_secs_f64() * 1e3)),
            ("list s", of(|it| it.list.as_secs_f64())),
            ("MiB", of(|it| it.memory_mib as f64)),
        ]
    }

    fn row(&self, system: System, run: u32) -> Vec<String> {
        let mut row = vec![
            system.to_string(),
            run.to_string(),
            self.nodes.to_string(),
            cluster::pods(self.nodes).to_string(),
            format!("{:.0}", cluster::writes_per_second(self.nodes)),
        ];
        match &self.figures {
            Ok(figures) => row.extend([
                format!("{:.1}", figures.write_p50.as_secs_f64() * 1e3),
                format!("{:.1}", figures.write_p99.as_secs_f64() * 1e3),
                format!("{:.2}", figures.list.as_secs_f64()),
                format!("{:.2}", figures.server_cores),
                format!("{:.2}", figures.generator_cores),
                figures.memory_mib.to_string(),
                if self.is_sustained() { "ok" } else { "slow" }.to_owned(),
            ]),
            Err(error) => {
                row.extend(vec!["-".to_owned(); 6]);
                row.push(failure(error));
            }
        }
        row
    }
}

/// Returns the report in Markdown.
pub(crate) async fn kubernetes(args: &KubernetesArgs) -> Result<String> {
    ensure!(
        args.nodes.is_sorted_by(|a, b| a < b),
        "the sizes in --nodes must ascend, because the store only grows"
    );
    let programs = args.programs.with_etcd_api(true);
    let systems = programs.etcd_api_systems(&args.systems);
    programs.require(&systems)?;
    let mut report = heading(&programs, &systems, args.servers)?;
    writeln!(
        report,
        "Steps of {} s, pods of {} B, pages of {} pods, {API_SERVERS} watchers.\n",
        args.seconds, args.pod_bytes, args.page_keys
    )?;
    report_progress(COLUMNS);
    let (mut rows, mut sustained) = (Vec::new(), vec![Vec::new(); systems.len()]);
    for run in 1..=args.runs {
        for (system, counts) in systems.iter().zip(&mut sustained) {
            let servers = Servers::start(&programs, *system, args.servers).await?;
            let steps = climb(args, servers, run).await?;
            rows.extend(steps.iter().map(|step| step.row(*system, run)));
            counts.push(steps.iter().filter(|step| step.is_sustained()).count());
        }
    }
    let table = markdown(COLUMNS, &rows);
    writeln!(
        report,
        "{table}\nLargest cluster with a write p99 under {WRITE_P99_LIMIT:?}:\n"
    )?;
    for (system, counts) in systems.iter().zip(sustained) {
        writeln!(
            report,
            "- {system}: {}",
            largest_sustained(&args.nodes, counts)
        )?;
    }
    Ok(report)
}

/// Measures each size, up to and including the first that is not sustained.
async fn climb(args: &KubernetesArgs, mut servers: Servers, run: u32) -> Result<Vec<Step>> {
    let (system, span) = (servers.system, Duration::from_secs_f64(args.seconds));
    let mut cluster = Cluster::empty(args.pod_bytes as usize);
    let mut steps = Vec::new();
    for nodes in args.nodes.iter().map(|nodes| *nodes as usize) {
        let measure = async {
            let leader = servers.addresses[servers.leader().await?];
            cluster
                .grow(&Channel::connect(leader).await?, nodes)
                .await?;
            settle(&mut servers).await?;
            step::measure(&servers, &mut cluster, span, args.page_keys).await
        };
        let figures = match measure.await {
            Err(error) if error.is::<WrongAnswer>() => {
                return Err(error.context(format!("{system} with {nodes} nodes")));
            }
            // A server that has exited explains any other error.
            figures => servers.check_running().and(figures),
        };
        if let Err(error) = &figures {
            report_progress(&format!("{system} with {nodes} nodes: {error:#}"));
        }
        let step = Step { nodes, figures };
        report_progress(&step.row(system, run).join(" | "));
        args.samples
            .add(system, &format!("{nodes} nodes"), &step.samples())?;
        let is_sustained = step.is_sustained();
        steps.push(step);
        if !is_sustained {
            break;
        }
    }
    Ok(steps)
}

/// Waits for the background work that loading has caused, which is not part of the workload.
async fn settle(servers: &mut Servers) -> Result<()> {
    // Quorate is idle for a second or two before it begins the snapshot that follows a bulk load.
    snapshots::wait(servers).await?;
    // Otherwise the kernel may write back the files of a build or an earlier run during the step.
    rustix::fs::sync();
    wait_until_quiet(slice::from_ref(servers)).await
}

/// Formats the median and range of the largest sustained size. `counts` has the number of `sizes` that each run sustained.
///
/// The median of an even number of runs is the lower of the middle two, so that it is a size that was measured.
fn largest_sustained(sizes: &[u32], mut counts: Vec<usize>) -> String {
    counts.sort_unstable();
    let [least, median, most] = [0, 50, 100].map(|percent| match percentile(&counts, percent) {
        0 => format!("fewer than {}", sizes[0]),
        count if count == sizes.len() => format!("at least {}", sizes[count - 1]),
        count => sizes[count - 1].to_string(),
    });
    match counts.len() {
        1 => format!("{median} nodes (a single run)"),
        runs => format!("{median} nodes (median of {runs} runs; range: {least} to {most})"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_size_is_sustained_only_below_the_limit_and_without_errors() {
        let step = |nodes, p99_ms| Step {
            nodes,
            figures: Ok(Figures {
                write_p99: Duration::from_millis(p99_ms),
                ..Figures::default()
            }),
        };
        let failed = Step {
            nodes: 10,
            figures: Err(anyhow::anyhow!("refused")),
        };
        assert!(step(10, 49).is_sustained());
        assert!(!step(10, 50).is_sustained());
        assert!(!failed.is_sustained());
    }

    #[test]
    fn the_summary_has_the_median_and_range_and_marks_the_ends_of_the_ladder() {
        let summary = |counts: &[usize]| largest_sustained(&[10, 20, 30], counts.to_vec());
        assert_eq!(summary(&[1]), "10 nodes (a single run)");
        assert_eq!(
            summary(&[3, 2, 0, 2, 1]),
            "20 nodes (median of 5 runs; range: fewer than 10 to at least 30)"
        );
        assert_eq!(
            summary(&[2, 1]),
            "10 nodes (median of 2 runs; range: 10 to 20)"
        );
    }
}
