//! A network of its own for one test, in which any server can be cut off from any other.
//!
//! The test runs itself again in a new network namespace; there, each server has a namespace and an
//! address, all on one bridge, and the test's clients reach every server whatever is cut. A cut is a
//! rule of nftables where packets come in, so it can be one-way, and neither side is told. All of it
//! is gone when the test's process is: nothing outside the namespace is changed.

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

/// Set for the test that runs inside.
const INSIDE: &str = "QUORATE_TEST_IS_IN_ITS_NETWORK";
/// Any test with faults; a second run of a test has no other limit.
const TEST_LIMIT: Duration = Duration::from_secs(3_600);
/// Makes `setpriv` run a command that is killed when the thread that started it ends.
const DIE_WITH_PARENT: [&str; 3] = ["--pdeathsig", "KILL", "--"];
/// In the place of a server: all clients that use [`Network::client_address`].
pub const CLIENTS: u64 = 0;

/// The servers' addresses, and how the links are.
#[derive(Debug)]
pub struct Network {
    servers: u64,
    weather: Weather,
}

/// All that is wrong with the links at one time: from whom, to whom, and what. One direction only.
pub type Weather = BTreeSet<(u64, u64, Trouble)>;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Trouble {
    /// No packet gets there.
    Cut,
    /// So many of a hundred packets get lost.
    Loss(u8),
}

/// The rules of `server`, at which packets come in.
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

/// Runs the test that this is called by in a network with so many servers. There, this returns that network;
/// out here nothing, once the test has passed in there.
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
    // What passing tests say is for whoever runs them; a failing one's last words come as an error.
    if done.success && done.stdout.contains("1 passed") {
        eprint!("{}", done.stderr);
        return Ok(None);
    }
    let (stdout, stderr) = (done.stdout, done.stderr);
    let what = format!("{test} failed in its network:\n{stdout}\n{stderr}");
    Err(io::Error::other(what))
}

/// A command that runs its arguments as if on a machine of their own, and ends with this process.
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

/// Makes the bridge, and namespaces `s1`, `s2` and so on.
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
    /// For a process that [`in_own_namespaces`] has begun.
    pub fn new(servers: u64) -> io::Result<Self> {
        shell(&script(servers))?;
        let weather = Weather::new();
        Ok(Self { servers, weather })
    }

    /// Where `server` listens.
    pub fn address(&self, server: u64) -> IpAddr {
        address(server)
    }

    /// Where `server` listens for clients that can be cut off from it: whoever uses the other address
    /// reaches it whatever the weather.
    pub fn client_address(&self, server: u64) -> IpAddr {
        client_address(server)
    }

    /// From now on the links are like this, at each server from one packet to the next.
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

    /// As it was set last.
    pub fn weather(&self) -> &Weather {
        &self.weather
    }

    /// Destroys the connections that `server` has with `other`, on its side; the other one learns of it
    /// when it next sends something.
    pub fn destroy_connections(&self, server: u64, other: u64) -> io::Result<()> {
        let there = address(other);
        shell(&format!(
            "nsenter --net=/run/netns/s{server} ss -K dst {there} >/dev/null"
        ))
    }

    /// A command that runs its arguments where `server` is.
    pub fn command(&self, server: u64) -> Command {
        let mut command = isolated("setpriv");
        command.args(DIE_WITH_PARENT);
        command.args(["nsenter", &format!("--net=/run/netns/s{server}"), "--"]);
        command
    }

    /// From now on, no packet of any of `from` reaches any of `to`.
    pub fn cut(&mut self, from: &[u64], to: &[u64]) -> io::Result<()> {
        let mut weather = self.weather.clone();
        for from in from {
            weather.extend(to.iter().map(|to| (*from, *to, Trouble::Cut)));
        }
        self.set_weather(&weather)
    }

    /// From now on, no packet passes between the one group and the other.
    pub fn split(&mut self, ones: &[u64], others: &[u64]) -> io::Result<()> {
        self.cut(ones, others)?;
        self.cut(others, ones)
    }
}

fn shell(script: &str) -> io::Result<()> {
    succeed(isolated("sh").args(["-ec", script])).map(drop)
}
