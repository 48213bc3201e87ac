//! `zkCli.sh`: the class it starts, fed with commands, as an operator's script would.

use quorate_tests::prerequisites::Need;
use quorate_tests::process::Finished;
use quorate_tests::server::java;
use quorate_tests::subjects::{Settings, servers};
use quorate_tests::transcript::normalise;

use super::{JARS, output};
use crate::interop::compare;
use crate::interop::differences::zero_config_version;

/// One command a line.
const COMMANDS: &str = "\
version
create /a hello
create /a again
create -s /a/s- x
create -s -e /a/se- y
create -e /a/e z
create -c /a/c
create -t 60000 /a/t ttl
create /a/b \"two words\"
create /no/parent x
ls /
ls -R /a
ls -s /a
ls -w /a
get /a
get -s /a
get /nope
set /a changed
set /a again -v 1
set /a refused -v 1
set -s /a more
get /a
stat /a
stat /a/e
stat /a/c
stat /a/t
stat /nope
getAllChildrenNumber /a
getEphemerals
getEphemerals /a
getEphemerals /nope
create /acl x world:anyone:cdrwa
getAcl /acl
getAcl -s /acl
whoami
addauth digest bob:secret
whoami
setAcl /acl auth:bob:secret:cdrwa
getAcl /acl
setAcl /acl world:anyone:r -v 0
setAcl /acl world:anyone:bad
create /bob x digest:bob:XJS8P4dUkxZpGKTJHJDGm3cvRL4=:cdrwa
getAcl /bob
get /bob
sync /a
setquota -n 10 /a
setquota -b 1000 /a
listquota /a
setquota -N 12 /a
setquota -B 2000 /a
listquota /a
setquota -n 3 /a/b
delquota -n /a
listquota /a
delquota /a
listquota /a
config
config -s
reconfig -add server.2=localhost:1:2:participant;3
addWatch -m PERSISTENT /watched
removewatches /watched
addWatch /watched
delete /a
delete /a/b -v 9
delete /a/b
delete /nope
deleteall /a
ls /
deleteall /acl
ls /zookeeper
delete /zookeeper
close
ls /
";

#[test]
fn a_session_of_the_command_line_client_reads_the_same() {
    compare(&[Need::Jars(JARS)], &Settings::default(), |server| {
        session(&server.address().to_string(), &[], COMMANDS)
    });
}

/// What it prints when it is told `commands`, and its JVM `flags`.
pub(super) fn session(address: &str, flags: &[String], commands: &str) -> Vec<String> {
    let mut command = java(JARS);
    command
        .args(flags)
        .arg("-Dorg.slf4j.simpleLogger.defaultLogLevel=error")
        .arg("-Dzookeeper.cli.prompt=false")
        .arg("org.apache.zookeeper.ZooKeeperMain")
        .args(["-waitforconnection", "-server", address]);
    comparable(&output(command, commands), address)
}

/// Marks the values of zkCli's own print format, and puts the lines that its event thread prints,
/// at any moment, behind all others.
fn comparable(done: &Finished, address: &str) -> Vec<String> {
    let lines = done.stdout.lines();
    let lines = lines.filter(|line| !line.is_empty() && *line != "WATCHER::");
    let lines = lines.map(|line| line.replace(address, "ADDRESS"));
    let (events, lines): (Vec<_>, Vec<_>) =
        lines.partition(|line| line.starts_with("WatchedEvent "));
    let mut lines: Vec<String> = lines.iter().map(|line| marked(line)).collect();
    // What `whoami` lists has no promised order.
    let is_identity = |line: &String| {
        let schemes = ["digest: ", "ip: ", "x509: "];
        schemes.iter().any(|scheme| line.starts_with(scheme))
    };
    for listed in lines.chunk_by_mut(|one, next| is_identity(one) && is_identity(next)) {
        listed.sort();
    }
    let (events, lines, errors) = (events.join("\n"), lines.join("\n"), &done.stderr);
    let text = format!("{lines}\n--- events\n{events}\n--- errors\n{errors}");
    normalise(&zero_config_version(&text))
}

fn marked(line: &str) -> String {
    let inside = line
        .strip_prefix('[')
        .and_then(|rest| rest.strip_suffix(']'));
    if let Some(names) = inside {
        let mut names: Vec<&str> = names.split(", ").collect();
        names.sort_unstable();
        return format!("[{}]", names.join(", "));
    }
    match line.split_once(" = ") {
        Some((key @ ("cZxid" | "mZxid" | "pZxid"), zxid)) => format!("{key} = {{zxid:{zxid}}}"),
        Some((key @ "ephemeralOwner", session)) => format!("{key} = {{session:{session}}}"),
        // Printed to the second and in the local time zone: only "never" can be told. In an
        // ensemble not even that, of the initial configuration (see `differences`).
        Some((key @ ("ctime" | "mtime"), time)) if !time.ends_with(" 1970") || servers() > 1 => {
            format!("{key} = set")
        }
        _ => line.to_owned(),
    }
}
