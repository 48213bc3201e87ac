//! Client programs we did not write the library of: each runs its script and prints a transcript.
//!
//! A program is told the server's address, that of a proxy to it, and the proxy's control port.

mod java;
mod python;
mod sasl;
mod tls;
mod zkcli;

use std::net::SocketAddr;
use std::process::Command;
use std::time::Duration;

use quorate_tests::prerequisites::Need;
use quorate_tests::process::{Finished, run};
use quorate_tests::program::{java_program, python_program};
use quorate_tests::proxy::Proxy;
use quorate_tests::subjects::{Server, Settings};
use quorate_tests::transcript::normalise;

use crate::interop::compare;

/// The Java client of Apache ZooKeeper 3.8.0 and Curator 5.4, as Debian packages them.
const JARS: &[&str] = &[
    "zookeeper",
    "zookeeper-jute",
    "curator-client",
    "curator-framework",
    "curator-recipes",
    "guava",
    "slf4j-simple",
    "netty-codec",
    "netty-resolver",
];
const JAVA: &[Need] = &[Need::Jars(JARS), Need::JavaCompiler];
const KAZOO: Need = Need::Kazoo("2.11.");

/// Far more than a script takes on a busy machine.
const LIMIT: Duration = Duration::from_secs(120);

/// The command that runs a Java program; it still lacks its addresses.
fn java(main: &str) -> Command {
    java_program("interop", JARS, main)
}

/// The command that runs a script of kazoo's; it still lacks its addresses.
pub(crate) fn python(script: &str) -> Command {
    python_program("interop", script)
}

/// Expects a script to print the same with both products.
fn alike(needs: &[Need], settings: &Settings, script: impl Fn() -> Command + Sync) {
    compare(needs, settings, |server| transcript(server, script()));
}

/// Runs a script to its end against `server` and returns its normalised transcript.
pub(crate) fn transcript(server: &Server, script: Command) -> Vec<String> {
    let proxy = Proxy::start(server.address()).unwrap();
    let output = play(script, server.address(), &proxy).stdout;
    normalise(&super::differences::zero_config_version(&output))
}

/// Has a script talk to a server directly, and by way of a proxy where connections are to break.
pub(crate) fn play(mut script: Command, direct: SocketAddr, proxy: &Proxy) -> Finished {
    let addresses = [direct, proxy.address(), proxy.control()];
    script.args(addresses.map(|address| address.to_string()));
    output(script, "")
}

fn output(command: Command, input: &str) -> Finished {
    let shown = format!("{:?}", command.get_program());
    let done = run(command, input, LIMIT).unwrap_or_else(|error| panic!("{shown}: {error}"));
    let (printed, errors) = (&done.stdout, &done.stderr);
    // The end of a long text says why.
    let errors = errors.ceil_char_boundary(errors.len().saturating_sub(6_000));
    assert!(
        done.success,
        "{shown} fails; it printed:\n{printed}\n--- and as errors:\n{}",
        &done.stderr[errors..]
    );
    done
}
