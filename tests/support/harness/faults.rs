//! A private network for one test, in which any server can be partitioned from any other.
//!
//! The test re-executes itself in a new network namespace. There, each server has its own namespace
//! and address on a common bridge, and the test's clients can reach every server regardless of
//! partitions. A partition is an nftables rule on incoming packets, so it can be one-way and
//! neither side is notified. Everything disappears with the test process, and nothing outside the
//! namespace is changed.

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::io;
use std::net::{IpAddr, Ipv4Addr};
use std::process::Command;
use std::thread;
use std::time::Duration;

use crate::environment::{inheriting, isolated};
use crate::prerequisites::require_higher_tier;
use crate::process::{run, succeed};
use crate::server::quorate_binary;

/// Environment variable that is set for the re-executed test.
const INSIDE: &str = "QUORATE_TEST_IS_IN_ITS_NETWORK";
/// Time limit for the re-executed test, which has no other.
const TEST_LIMIT: Duration = Duration::from_secs(3_600);
/// Makes `setpriv` run a command that is killed when the thread that started it ends.
const DIE_WITH_PARENT: [&str; 3] = ["--pdeathsig", "KILL", "--"];
/// A pseudo server ID for all clients that use [`Network::client_address`].
pub const CLIENTS: u64 = 0;

/// The servers' addresses and the state of their links.
#[derive(Debug)]
pub struct Network {
    servers: u64,
    weather: Weather,
}

/// The current link faults, as source, destination and fault. Each applies in one direction.
pub type Weather = BTreeSet<(u64, u64, Trouble)>;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Trouble {
    /// All packets are dropped.
    Cut,
    /// This percentage of packets is dropped.
    Loss(u8),
}

/// Returns the nftables input rules for `server`.
fn rules(weather: &Weather, server: u64) -> String {
    let here = weather.iter().filter(|(_, to, _)| *to == server);
    let rule = |(from, _, trouble): &(u64, u64, Trouble)| {
        let from = match *from {
            CLIENTS => client_address(254),
            server => address(server),
        };
        let what = match trouble {
            Trouble::Cut => "drop".to_owned(),
            Trouble::Loss(percent) => format!("numgen random mod 100 < {percent} drop"),
        };
        format!("add rule inet cuts input ip saddr {from} {what}\n")
    };
    here.map(rule).collect()
}

/// Re-executes the calling test in a private network with `servers` servers. Returns that network
/// in the inner run, and `None` in the outer run once the inner one has passed.
pub fn enter(servers: u64) -> io::Result<Option<Network>> {
    if std::env::var_os(INSIDE).is_some() {
        return Network::new(servers).map(Some);
    }
    require_namespaces()?;
    let this = thread::current();
    let test = this.name().unwrap_or_default();
    let mut command = in_own_namespaces();
    command
        .env(INSIDE, "1")
        .env("QUORATE_BIN", quorate_binary()?)
        .arg(std::env::current_exe()?)
        .args([test, "--exact", "--include-ignored"])
        .args(["--nocapture", "--test-threads=1"]);
    let done = run(command, "", TEST_LIMIT)?;
    // Forward the stderr of a passing test. The output of a failing test goes into the error.
    if done.success && done.stdout.contains("1 passed") {
        eprint!("{}", done.stderr);
        return Ok(None);
    }
    let (stdout, stderr) = (done.stdout, done.stderr);
    let what = format!("{test} failed in its network:\n{stdout}\n{stderr}");
    Err(io::Error::other(what))
}

/// Returns a command that runs its arguments in new network, mount and PID namespaces, and dies
/// with this process.
pub fn in_own_namespaces() -> Command {
    require_higher_tier("root and namespaces");
    let mut command = inheriting("setpriv");
    command.args(DIE_WITH_PARENT);
    command.args(["unshare", "--net", "--mount", "--pid", "--mount-proc"]);
    command.args(["--fork", "--kill-child", "--propagation", "private", "--"]);
    command
}

/// Fails unless namespaces, bridges and packet filters can be created.
pub fn require_namespaces() -> io::Result<()> {
    let remedy = "missing prerequisite: install util-linux, iproute2 and nftables, and run as root";
    succeed(in_own_namespaces().args(["sh", "-ec", &script(1)]))
        .map(drop)
        .map_err(|error| io::Error::other(format!("{remedy} ({error})")))
}

/// Returns a script that creates the bridge and the namespaces `s1`, `s2` and so on.
fn script(servers: u64) -> String {
    let mut script = "mkdir -p /run/netns\n\
         mount -t tmpfs none /run/netns\n\
         ip link set lo up\n\
         ip link add bridge type bridge\n\
         ip link set bridge up\n\
         ip address add 10.77.0.254/24 dev bridge\n\
         ip address add 10.77.1.254/24 dev bridge\n"
        .to_owned();
    for server in 1..=servers {
        let _ = write!(
            script,
            "ip netns add s{server}\n\
             ip link add v{server} type veth peer name eth0 netns s{server}\n\
             ip link set v{server} master bridge up\n\
             nsenter --net=/run/netns/s{server} sh -ec '\n\
               ip link set lo up\n\
               ip address add {}/24 dev eth0\n\
               ip address add {}/24 dev eth0\n\
               ip link set eth0 up\n\
               nft add table inet cuts\n\
               nft add chain inet cuts input \"{{ type filter hook input priority 0; }}\"'\n",
            address(server),
            client_address(server)
        );
    }
    script
}

fn address(server: u64) -> IpAddr {
    let last = u8::try_from(server).unwrap_or(u8::MAX);
    Ipv4Addr::new(10, 77, 0, last).into()
}

fn client_address(server: u64) -> IpAddr {
    let last = u8::try_from(server).unwrap_or(u8::MAX);
    Ipv4Addr::new(10, 77, 1, last).into()
}

impl Network {
    /// Creates the network. The process must have been started by [`in_own_namespaces`].
    pub fn new(servers: u64) -> io::Result<Self> {
        shell(&script(servers))?;
        let weather = Weather::new();
        Ok(Self { servers, weather })
    }

    /// Returns the main address of `server`.
    pub fn address(&self, server: u64) -> IpAddr {
        address(server)
    }

    /// Returns the address of `server` for clients that are subject to link faults. Clients that
    /// use the main address always reach the server.
    pub fn client_address(&self, server: u64) -> IpAddr {
        client_address(server)
    }

    /// Replaces the link faults. The change is atomic at each server.
    pub fn set_weather(&mut self, weather: &Weather) -> io::Result<()> {
        for server in 1..=self.servers {
            let rules = rules(weather, server);
            if rules != self::rules(&self.weather, server) {
                shell(&format!(
                    "nsenter --net=/run/netns/s{server} nft -f - <<'rules'\n\
                     flush chain inet cuts input\n{rules}rules\n"
                ))?;
            }
        }
        weather.clone_into(&mut self.weather);
        Ok(())
    }

    /// Responds to each packet from `from` to `to` with a reset, for `period`. The kernel ends the period, so a busy machine
    /// does not lengthen it into a partition. Older kernels never end a period that is shorter than their tick of up to 10 ms.
    pub fn reset_for(&self, from: u64, to: u64, period: Duration) -> io::Result<()> {
        let (source, ms) = (address(from), period.as_millis());
        shell(&format!(
            "nsenter --net=/run/netns/s{to} nft -f - <<'rules'\n\
             add set inet cuts reset_sources {{ type ipv4_addr; flags timeout; }}\n\
             add chain inet cuts resets {{ type filter hook input priority 1; }}\n\
             flush set inet cuts reset_sources\n\
             flush chain inet cuts resets\n\
             add rule inet cuts resets ip saddr @reset_sources meta l4proto tcp reject with tcp reset\n\
             add element inet cuts reset_sources {{ {source} timeout {ms}ms }}\n\
             rules\n"
        ))
    }

    /// Returns the current link faults.
    pub fn weather(&self) -> &Weather {
        &self.weather
    }

    /// Destroys the sockets that connect `server` to `other`, on the side of `server` only. The
    /// peer finds out when it next sends.
    pub fn destroy_connections(&self, server: u64, other: u64) -> io::Result<()> {
        let there = address(other);
        shell(&format!(
            "nsenter --net=/run/netns/s{server} ss -K dst {there} >/dev/null"
        ))
    }

    /// Returns a command that runs its arguments in the network namespace of `server`.
    pub fn command(&self, server: u64) -> Command {
        let mut command = isolated("setpriv");
        command.args(DIE_WITH_PARENT);
        command.args(["nsenter", &format!("--net=/run/netns/s{server}"), "--"]);
        command
    }

    /// Drops all packets from the servers in `from` to those in `to`.
    pub fn cut(&mut self, from: &[u64], to: &[u64]) -> io::Result<()> {
        let mut weather = self.weather.clone();
        for from in from {
            weather.extend(to.iter().map(|to| (*from, *to, Trouble::Cut)));
        }
        self.set_weather(&weather)
    }

    /// Drops all packets between the two groups, in both directions.
    pub fn split(&mut self, ones: &[u64], others: &[u64]) -> io::Result<()> {
        self.cut(ones, others)?;
        self.cut(others, ones)
    }
}

fn shell(script: &str) -> io::Result<()> {
    succeed(isolated("sh").args(["-ec", script])).map(drop)
}
