//! Java's client and kazoo. Java does not request mutual authentication and kazoo does, so both exchanges are covered.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::sync::mpsc::Receiver;

use quorate_tests::ensemble::Ensemble;
use quorate_tests::environment::inheriting;
use quorate_tests::prerequisites::{Need, require};
use quorate_tests::process::succeed;
use quorate_tests::program::{Program, java_program, python_program};
use quorate_tests::server::Product;
use quorate_tests::this_test::{assert_has, assert_names, until};

use super::kdc::{Kdc, LIMIT, MODULE};
use super::{started, user_of, wait_for_log};

const JARS: &[&str] = &["zookeeper", "zookeeper-jute", "slf4j-simple"];

struct Holder {
    program: Program,
    results: Receiver<String>,
}

impl Holder {
    /// Logs in as `hbase/node1`, with its keytab.
    fn java(kdc: &Kdc, server: &Ensemble, service: &str) -> Self {
        require(&[Need::Jars(JARS), Need::JavaCompiler]);
        let keytab = kdc.path("hbase.keytab");
        let jaas = format!(
            "Client {{ {MODULE} useKeyTab=true keyTab=\"{keytab}\" principal=\"hbase/node1\"; }};"
        );
        let flags = format!(
            "-Djava.security.auth.login.config={} -Djava.security.krb5.conf={} -Dzookeeper.server.principal={service}",
            kdc.write("client.jaas", &jaas),
            kdc.path("krb5.conf")
        );
        let mut command = java_program("kerberos", JARS, "Holder");
        command.env("JDK_JAVA_OPTIONS", flags);
        Self::start(command, server, &kdc.path("java.log"))
    }

    /// Logs in as `alice`, with the credential cache.
    fn kazoo(kdc: &Kdc, server: &Ensemble) -> Self {
        require(&[Need::Kazoo("2.11."), Need::PureSasl]);
        succeed(inheriting("python3").args(["-c", "import kerberos"]))
            .expect("pip install kerberos");
        kdc.kinit("alice.keytab", "alice");
        let mut command = python_program("kerberos", "holder.py");
        kdc.configure(&mut command);
        Self::start(command, server, &kdc.path("kazoo.log"))
    }

    fn start(command: Command, server: &Ensemble, log: &str) -> Self {
        let program = Program::start(command, &server.connect_string(), Path::new(log));
        let results = program.listen("holder");
        Self { program, results }
    }

    /// Repeats the command while the client is disconnected.
    fn execute(&self, command: &str) -> String {
        until(|| {
            self.program.input("holder").tell(command);
            let result = self.results.recv_timeout(LIMIT).unwrap();
            match &*result {
                "CONNECTIONLOSS" => Err(result),
                _ => Ok(result),
            }
        })
    }
}

#[test]
fn java_and_kazoo_log_in_with_sha2_encryption_and_acls_keep_them_apart() {
    let kdc = Kdc::with_encryption("aes256-cts-hmac-sha384-192");
    let server = started(
        kdc.server(Product::Quorate)
            .with("sessionRequireClientSASLAuth", "true"),
    );
    let java = Holder::java(&kdc, &server, "zookeeper/localhost");
    let kazoo = Holder::kazoo(&kdc, &server);
    assert_has(&java.execute("create /java"), " hbase/node1@QUORATE.TEST");
    assert_has(&kazoo.execute("create /kazoo"), " alice@QUORATE.TEST");
    assert_eq!(java.execute("use /kazoo"), "NOAUTH");
    assert_eq!(kazoo.execute("use /java"), "NOAUTH");
}

#[test]
fn java_is_told_that_a_ticket_for_another_service_has_failed() {
    let kdc = Kdc::start();
    // Even a key in the server's keytab does not count unless it belongs to the configured principal.
    kdc.administer("addprinc -randkey HTTP/localhost\nktadd -k server.keytab HTTP/localhost");
    let server = started(kdc.server(Product::Quorate));
    let java = Holder::java(&kdc, &server, "HTTP/localhost");
    assert_eq!(java.execute("create /java"), "AUTHFAILED");
    wait_for_log(&server, "HTTP/localhost@QUORATE.TEST");
}

#[test]
fn kerberized_clients_keep_their_sessions_while_zookeeper_is_replaced() {
    let kdc = Kdc::start();
    let server = kdc.server(Product::ApacheZookeeper);
    let server = server
        .with("kerberos.removeHostFromPrincipal", "true")
        .with("kerberos.removeRealmFromPrincipal", "true")
        .with(
            "security.auth_to_local",
            "RULE:[2:$1@$0](hbase@.*)s/(h).*/$1master/ DEFAULT",
        );
    let mut server = started(server);
    let java = Holder::java(&kdc, &server, "zookeeper/localhost");
    let kazoo = Holder::kazoo(&kdc, &server);
    let before = [java.execute("create /java"), kazoo.execute("create /kazoo")];
    assert!(
        before[0].ends_with(" hmaster") && before[1].ends_with(" alice"),
        "{before:?}"
    );
    assert_eq!(
        user_of(&server, kdc.login("hbase.keytab")).unwrap(),
        "hmaster"
    );
    server.kill(1);

    server.set_product(1, Product::Quorate);
    let check = |server: &Ensemble| {
        // The harness does not overwrite a file that was written for ZooKeeper.
        fs::remove_file(server.folder(1).join("zoo.cfg")).unwrap();
        server.write_config(1).unwrap();
        server.quorate(1, "check", &[]).unwrap()
    };
    server.unset("kerberos.removeRealmFromPrincipal");
    let forgotten = check(&server);
    assert_eq!(forgotten.code, Some(2), "{}", forgotten.stdout);
    assert_names(
        &forgotten.stderr,
        &["sasl:alice", "removeRealmFromPrincipal"],
    );
    server.set("kerberos.removeRealmFromPrincipal", "true");
    let complete = check(&server);
    assert_eq!(complete.code, Some(0), "{}", complete.stderr);

    server.start().unwrap();
    assert_eq!(
        [java.execute("use /java"), kazoo.execute("use /kazoo")],
        before
    );
    assert_eq!(kazoo.execute("use /java"), "NOAUTH");
}
