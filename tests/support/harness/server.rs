//! The two products, Apache ZooKeeper and Quorate: their programs, and the four-letter words that both answer.

use std::io::{self, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpStream};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use crate::environment::isolated;

/// Where Debian puts the jars of the packages `zookeeper` and `libcurator-recipes-java`.
pub const DEBIAN_JARS: &str = "/usr/share/java";

/// Whose server it is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Product {
    ApacheZookeeper,
    Quorate,
}

/// Asks one four-letter word and reads to the end of the answer.
pub fn four_letter_word(address: SocketAddr, word: &[u8]) -> io::Result<String> {
    four_letter_word_within(address, word, Duration::from_secs(10))
}

/// As [`four_letter_word`], with another limit for each step.
pub fn four_letter_word_within(
    address: SocketAddr,
    word: &[u8],
    limit: Duration,
) -> io::Result<String> {
    let mut stream = TcpStream::connect_timeout(&address, limit)?;
    stream.set_read_timeout(Some(limit))?;
    stream.set_write_timeout(Some(limit))?;
    stream.write_all(word)?;
    let mut answer = Vec::new();
    stream.read_to_end(&mut answer)?;
    let _ = stream.shutdown(Shutdown::Both);
    Ok(String::from_utf8_lossy(&answer).into_owned())
}

/// How often empty containers and overdue TTL znodes are looked for; a minute by default.
pub(crate) const CONTAINER_CHECK_MS: &str = "500";

/// Without the path of its `zoo.cfg`.
pub(crate) fn apache_zookeeper_command() -> Command {
    // The last two are for TLS: the manifest of the first leaves them out.
    let mut command = java(&["zookeeper", "slf4j-simple", "netty-codec", "netty-resolver"]);
    command
        .arg("-Xmx512m")
        // This key alone is read as a bare system property, which zoo.cfg cannot set.
        .arg(format!(
            "-Dznode.container.checkIntervalMs={CONTAINER_CHECK_MS}"
        ))
        .arg("org.apache.zookeeper.server.quorum.QuorumPeerMain");
    command
}

/// A JVM tuned to start fast, with the named jars of Debian on its class path (their manifests name
/// the jars they need in turn).
pub fn java(jars: &[&str]) -> Command {
    let mut command = isolated("java");
    command
        .args(["-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", "-cp"])
        .arg(class_path(jars));
    command
}

/// The class path of the named jars of Debian.
pub fn class_path(jars: &[&str]) -> String {
    let paths = jars.iter().map(|jar| format!("{DEBIAN_JARS}/{jar}.jar"));
    paths.collect::<Vec<_>>().join(":")
}

/// Returns the `quorate` binary to test: `QUORATE_BIN`, or else the one in this test's target directory.
///
/// `cargo test --workspace` builds that binary. A command that selects a single test target does not.
pub fn quorate_binary() -> io::Result<PathBuf> {
    if let Some(path) = std::env::var_os("QUORATE_BIN") {
        return Ok(path.into());
    }
    // The test is in <target>/<profile>/build/<package>/<hash>/out.
    let test = std::env::current_exe()?;
    let profile = test.ancestors().nth(5).unwrap_or(Path::new("."));
    let binary = profile.join("quorate");
    if !binary.exists() {
        let what = format!(
            "{} is missing: run `cargo build` with this profile, or set QUORATE_BIN",
            binary.display()
        );
        return Err(io::Error::new(io::ErrorKind::NotFound, what));
    }
    Ok(binary)
}
