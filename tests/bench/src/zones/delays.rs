//! A relay that delays the traffic between servers, and a probe that measures the actual round trip and sync times.
//!
//! The firewall rules in `tests/bench/zones/run` send all connections for [`PEER_HOST`] to the relay, so servers need no special
//! configuration. Both run with real-time priority, which keeps them punctual while the servers use all cores. Their threads
//! end with the process.

use std::collections::VecDeque;
use std::fs::{self, File};
use std::io::{Read as _, Write as _};
use std::net::{Ipv4Addr, Shutdown, TcpListener, TcpStream};
use std::path::Path;
use std::process::{self, Command};
use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use rustix::event::{PollFd, PollFlags, Timespec, poll};

use crate::load::{Shared, shared};
use crate::table::percentile;
use crate::{machine, report_progress};

/// Servers listen for their peers on this address.
pub(super) const PEER_HOST: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 2);
/// Reaches [`PEER_HOST`] without the relay.
const DIRECT_HOST: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 3);
const RELAY_ADDRESS: &str = "127.0.0.1:9000";
const RELAY_THREADS: &str = "relay";
const ROUND_TRIP: Duration = Duration::from_millis(1);
const READ_BYTES: usize = 256 << 10;
const PROBE_INTERVAL: Duration = Duration::from_millis(40);
const CALIBRATION: Duration = Duration::from_secs(2);

#[derive(Clone, Copy, Debug)]
pub(super) struct Delays {
    pub(super) round_trip: Duration,
    pub(super) sync: Duration,
}

/// The probe's samples.
pub(super) struct DelaySamples(Shared<Vec<Delays>>);

impl DelaySamples {
    /// Discards the samples so far.
    pub(super) fn reset(&self) {
        self.0.lock().clear();
    }

    /// Returns the medians since the last reset.
    pub(super) fn medians(&self) -> Result<Delays> {
        let samples = self.0.lock().clone();
        ensure!(!samples.is_empty(), "the probe has not measured any delay");
        let median = |value: fn(&Delays) -> Duration| {
            let mut values: Vec<_> = samples.iter().map(value).collect();
            values.sort_unstable();
            percentile(&values, 50)
        };
        Ok(Delays {
            round_trip: median(|delays| delays.round_trip),
            sync: median(|delays| delays.sync),
        })
    }
}

/// Starts the relay and a probe that syncs a file in `dir`. Shortens the relay's delay by its measured overhead.
pub(super) async fn start(dir: &Path) -> Result<DelaySamples> {
    let listener = TcpListener::bind(RELAY_ADDRESS).context("starting the relay")?;
    fs::create_dir_all(dir).with_context(|| format!("creating {}", dir.display()))?;
    let file = tempfile::tempfile_in(dir)?;
    let (one_way, samples) = (shared(ROUND_TRIP / 2), shared(Vec::new()));
    let (delay, results) = (Arc::clone(&one_way), DelaySamples(Arc::clone(&samples)));
    spawn_real_time(RELAY_THREADS, move || relay(&listener, &delay))?;
    spawn_real_time("probe", move || probe(&file, &samples))?;
    tokio::time::sleep(CALIBRATION).await;
    // The fastest sample, because an idle machine wakes threads more slowly than one under load.
    let fastest = results.0.lock().iter().map(|it| it.round_trip).min();
    let overhead = fastest.and_then(|fastest| fastest.checked_sub(ROUND_TRIP));
    let overhead = overhead
        .context("traffic is not delayed: start this command through tests/bench/zones/run")?;
    *one_way.lock() = ROUND_TRIP.saturating_sub(overhead) / 2;
    Ok(results)
}

/// Returns the CPU time of the relay's current threads.
pub(super) fn relay_cpu() -> Result<Duration> {
    machine::cpu_of_threads(process::id(), RELAY_THREADS)
}

/// Threads that `work` starts inherit the name and the priority.
fn spawn_real_time(
    name: &'static str,
    work: impl FnOnce() -> Result<()> + Send + 'static,
) -> Result<()> {
    thread::Builder::new().name(name.into()).spawn(move || {
        if let Err(error) = raise_priority().and_then(|()| work()) {
            report_progress(&format!("the {name} has failed: {error:#}"));
        }
    })?;
    Ok(())
}

fn raise_priority() -> Result<()> {
    let thread = fs::read_link("/proc/thread-self")?;
    let status = Command::new("chrt")
        .args(["--fifo", "--pid", "1"])
        .arg(thread.file_name().unwrap_or_default())
        .status()
        .context("running chrt")?;
    ensure!(status.success(), "real-time priority needs root");
    Ok(())
}

fn relay(listener: &TcpListener, one_way: &Shared<Duration>) -> Result<()> {
    loop {
        let (near, _) = listener.accept()?;
        // The server may not be listening yet. Its peer then sees a closed connection, and retries.
        let Ok(far) = TcpStream::connect((DIRECT_HOST, original_port(&near)?)) else {
            continue;
        };
        for (from, to) in [(near.try_clone()?, far.try_clone()?), (far, near)] {
            let one_way = Arc::clone(one_way);
            thread::spawn(move || {
                // An error means that a server has closed the connection.
                let _ = forward(&from, &to, &one_way);
                let _ = to.shutdown(Shutdown::Write);
            });
        }
    }
}

/// Returns the port that a redirected connection was made to.
#[cfg(target_os = "linux")]
fn original_port(stream: &TcpStream) -> Result<u16> {
    Ok(rustix::net::sockopt::ip_original_dst(stream)?.port())
}

#[cfg(not(target_os = "linux"))]
fn original_port(_: &TcpStream) -> Result<u16> {
    anyhow::bail!("the relay needs Linux")
}

/// Copies one direction of a connection until it ends. A blocked write stops the reading, which limits the queue.
///
/// This uses a thread and `ppoll`, because Tokio's timers round up to a millisecond.
fn forward(mut from: &TcpStream, mut to: &TcpStream, one_way: &Shared<Duration>) -> Result<()> {
    to.set_nodelay(true)?;
    let mut buffer = vec![0; READ_BYTES];
    let mut queue = VecDeque::<(Instant, Vec<u8>)>::new();
    loop {
        if let Some((due, bytes)) = queue.front() {
            let wait = due.saturating_duration_since(Instant::now());
            if wait.is_zero() {
                to.write_all(bytes)?;
                queue.pop_front();
                continue;
            }
            let mut readable = [PollFd::new(from, PollFlags::IN)];
            if poll(&mut readable, Some(&Timespec::try_from(wait)?))? == 0 {
                continue;
            }
        }
        let length = from.read(&mut buffer)?;
        if length == 0 {
            break;
        }
        let due = Instant::now() + *one_way.lock();
        queue.push_back((due, buffer[..length].to_vec()));
    }
    for (due, bytes) in queue {
        thread::sleep(due.saturating_duration_since(Instant::now()));
        to.write_all(&bytes)?;
    }
    Ok(())
}

/// Returns both ends of a new connection to `host`.
fn connection(host: Ipv4Addr) -> Result<(TcpStream, TcpStream)> {
    let listener = TcpListener::bind((host, 0))?;
    let near = TcpStream::connect(listener.local_addr()?)?;
    Ok((near, listener.accept()?.0))
}

fn probe(file: &File, samples: &Shared<Vec<Delays>>) -> Result<()> {
    let (near, far) = connection(PEER_HOST)?;
    let measure = || -> Result<Delays> {
        let begun = Instant::now();
        for (mut from, mut to) in [(&near, &far), (&far, &near)] {
            from.write_all(&[0])?;
            to.read_exact(&mut [0])?;
        }
        let round_trip = begun.elapsed();
        file.sync_data()?;
        let sync = begun.elapsed() - round_trip;
        Ok(Delays { round_trip, sync })
    };
    loop {
        // The first measurement after a pause has cold caches, which a busy server does not.
        measure()?;
        let delays = measure()?;
        samples.lock().push(delays);
        thread::sleep(PROBE_INTERVAL);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_bytes_arrive_in_order_and_none_early() {
        let (mut sender, from) = connection(Ipv4Addr::LOCALHOST).unwrap();
        let (to, mut receiver) = connection(Ipv4Addr::LOCALHOST).unwrap();
        let delay = Duration::from_millis(20);
        let relay = thread::spawn(move || forward(&from, &to, &shared(delay)));

        let begun = Instant::now();
        sender.write_all(b"first").unwrap();
        receiver.read_exact(&mut [0; 5]).unwrap();
        assert!(begun.elapsed() >= delay);

        // These bytes are still queued when their connection ends.
        let sent: Vec<u8> = (0..=250).cycle().take(3 * READ_BYTES).collect();
        let mut received = Vec::new();
        thread::scope(|scope| {
            scope.spawn(|| receiver.read_to_end(&mut received).unwrap());
            sender.write_all(&sent).unwrap();
            drop(sender);
        });
        assert!(received == sent);
        relay.join().unwrap().unwrap();
    }
}
