//! Kerberos logins with tickets from a real KDC, and what `quorate check` reports about SASL users.

mod kdc;
mod third_party;

use std::process::Command;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};
use std::{env, fs};

use quorate_client::blocking::{Client, StartError};
use quorate_client::{ConnectError, KerberosLogin, LoginFault, SaslLogin};
use quorate_kerberos::{Credentials, Initiator, Ticket, TicketError};
use quorate_protocol::{ErrorCode, Request, request};
use quorate_tests::client::Connection;
use quorate_tests::ensemble::Ensemble;
use quorate_tests::environment::isolated;
use quorate_tests::process::{Finished, run};
use quorate_tests::server::{Product, quorate_binary};
use quorate_tests::this_test::{assert_has, assert_names, until};

use self::kdc::{Kdc, LIMIT, MODULE, SERVICE};

const ALICE: &str = "alice@QUORATE.TEST";

fn started(mut server: Ensemble) -> Ensemble {
    server.start().unwrap();
    server
}

fn wait_for_log(server: &Ensemble, text: &str) {
    until(|| {
        let log = server.log(1);
        log.contains(text).then_some(()).ok_or(log)
    });
}

/// Logs in with the Rust client, and returns the SASL user that the server sees.
fn user_of(server: &Ensemble, login: KerberosLogin) -> Result<String, StartError> {
    let builder = quorate_client::Client::builder(&server.connect_string());
    let client = Client::build(builder.sasl(SaslLogin::kerberos(login)))?;
    let identities = client.wait(quorate_client::Client::who_am_i).unwrap();
    let sasl = identities.into_iter().find(|(scheme, _)| scheme == "sasl");
    Ok(sasl.unwrap().1)
}

fn now_us() -> i64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap();
    since.as_micros().try_into().unwrap()
}

fn ticket_of_alice(kdc: &Kdc) -> Ticket {
    let credentials = Credentials::new(kdc.login("alice.keytab"));
    credentials.ticket_for("localhost", now_us()).unwrap()
}

fn first_token(ticket: &Ticket, skew_s: i64) -> Vec<u8> {
    Initiator::start(ticket, now_us() + skew_s * 1_000_000).1
}

/// Sends the first token of a login on a new connection.
fn accepts(server: &Ensemble, token: &[u8]) -> bool {
    let mut connection = Connection::open(server.address(1), 10_000).unwrap();
    let token = Some(token.to_vec().into());
    let code = connection
        .ask(&Request::Sasl(request::Sasl { token }))
        .code();
    assert!([0, ErrorCode::AuthFailed.code()].contains(&code), "{code}");
    code == 0
}

fn quorate(words: &[&str], configure: impl FnOnce(&mut Command)) -> Finished {
    let mut command = isolated(quorate_binary().unwrap());
    configure(command.args(words));
    run(command, "", LIMIT).unwrap()
}

#[test]
fn the_rust_client_logs_in_with_every_encryption_type() {
    for etype in ["aes128-sha1", "aes256-sha1", "aes128-sha2", "aes256-sha2"] {
        let kdc = Kdc::with_encryption(etype);
        let server = started(kdc.server(Product::Quorate));
        assert_eq!(user_of(&server, kdc.login("alice.keytab")).unwrap(), ALICE);
    }
}

#[test]
fn commands_log_in_with_a_cache_a_keytab_or_a_password_and_name_what_is_missing() {
    let mut kdc = Kdc::start();
    let server = started(kdc.server(Product::Quorate));
    let address = server.connect_string();
    let with = |kdc: &Kdc, auth: &str, line: &str| {
        let words: Vec<&str> = line
            .split(' ')
            .chain(["--server", &address, "--auth", auth])
            .collect();
        quorate(&words, |command| kdc.configure(command))
    };
    let by_cache = format!("kerberos:service={SERVICE}");
    let no_cache = with(&kdc, &by_cache, "ls /");
    assert_eq!(no_cache.code, Some(9), "{}", no_cache.stderr);
    assert_names(&no_cache.stderr, &[&kdc.path("cache"), "kinit"]);

    kdc.kinit("alice.keytab", "alice");
    let created = with(
        &kdc,
        &by_cache,
        &format!("create /a x --acl sasl:{ALICE}:cdrwa"),
    );
    assert!(created.success, "{}", created.stderr);
    let by_keytab = |name| format!("{by_cache},keytab={}", kdc.path(name));
    assert_eq!(with(&kdc, &by_keytab("alice.keytab"), "get /a").stdout, "x");
    for other in [
        &*by_keytab("hbase.keytab"),
        "sasl:bob:secret",
        "scram:bob:secret",
    ] {
        assert!(with(&kdc, other, "ls /").success, "{other}");
        assert_eq!(with(&kdc, other, "get /a").code, Some(9), "{other}");
    }

    // By default, the service is named after the host in the connect string.
    let keytab = kdc.path("alice.keytab");
    let jaas =
        format!("Client {{ {MODULE} useKeyTab=true keyTab=\"{keytab}\" principal=\"alice\"; }};");
    let unknown = with(
        &kdc,
        &format!("@{}", kdc.write("client.jaas", &jaas)),
        "ls /",
    );
    assert_names(
        &unknown.stderr,
        &[ALICE, &format!("zookeeper/{}@", server.address(1).ip())],
    );

    kdc.stop();
    let unreachable = with(&kdc, &by_cache, "ls / --timeout 2s");
    assert_has(&unreachable.stderr, "KDC");
}

#[test]
fn a_client_uses_only_the_keys_of_its_exact_name() {
    let kdc = Kdc::start();
    // The second export gives `Alice` the newest key in the keytab.
    kdc.administer(
        "addprinc -randkey Alice\nktadd -k unused.keytab Alice\nktadd -k alice.keytab Alice",
    );
    let ticket_of = |name| {
        let login = kdc.login("alice.keytab").principal(name);
        Credentials::new(login).ticket_for("localhost", now_us())
    };
    ticket_of("alice").unwrap();
    ticket_of("Alice").unwrap();
    assert!(matches!(ticket_of("ALICE"), Err(TicketError::File(_))));
}

#[test]
fn commands_find_the_cache_that_kinit_names_with_parameters() {
    let kdc = Kdc::start();
    let cache = kdc.path("%{uid}-%{USERID}-%{euid}-%{username}%{null}");
    let conf = fs::read_to_string(kdc.path("krb5.conf")).unwrap();
    kdc.write(
        "krb5.conf",
        &format!("{conf}[libdefaults]\ndefault_ccache_name = FILE:{cache}\n"),
    );
    let configure = |command: &mut Command| {
        kdc.configure(command);
        command.env_remove("KRB5CCNAME");
        command.envs(env::var_os("USER").map(|user| ("USER", user)));
    };
    let mut kinit = isolated("kinit");
    configure(kinit.args(["-k", "-t", &kdc.path("alice.keytab"), "alice"]));
    assert!(run(kinit, "", LIMIT).unwrap().success);
    let server = started(kdc.server(Product::Quorate));
    let (address, auth) = (
        server.connect_string(),
        format!("kerberos:service={SERVICE}"),
    );
    let listed = quorate(
        &["ls", "/", "--server", &address, "--auth", &auth],
        configure,
    );
    assert!(listed.success, "{}", listed.stderr);
}

#[test]
fn a_replayed_token_and_a_skewed_clock_are_rejected_and_audited() {
    let kdc = Kdc::start();
    let server = started(kdc.server(Product::Quorate).with("audit.enable", "true"));
    let ticket = ticket_of_alice(&kdc);
    let token = first_token(&ticket, 0);
    assert!(accepts(&server, &token));
    assert!(!accepts(&server, &token));
    wait_for_log(&server, "replay");
    for (skew_s, is_accepted) in [(-200, true), (200, true), (-400, false), (400, false)] {
        assert_eq!(
            accepts(&server, &first_token(&ticket, skew_s)),
            is_accepted,
            "{skew_s}"
        );
    }
    wait_for_log(&server, "clockskew");
    until(|| {
        let audit = fs::read_to_string(server.data_dir(1).join("audit/audit.log")).unwrap();
        let failures = audit
            .lines()
            .filter(|it| it.contains(ALICE) && it.contains("failure"));
        (failures.count() == 3).then_some(()).ok_or(audit.clone())
    });
    // The delay begins at 50 ms with the fourth failure from one address, and doubles.
    let begun = Instant::now();
    assert!((4..=7).all(|_| !accepts(&server, &token)));
    assert!(begun.elapsed() >= Duration::from_millis(750));
}

#[test]
fn an_expired_ticket_is_rejected() {
    let kdc = Kdc::start();
    kdc.administer(&format!("modprinc -maxlife 1s {SERVICE}"));
    let strict = kdc.write("strict.conf", "[libdefaults]\nclockskew = 2");
    let server = started(
        kdc.server(Product::Quorate)
            .with("java.security.krb5.conf", &strict),
    );
    let ticket = ticket_of_alice(&kdc);
    until(|| {
        let is_rejected = !accepts(&server, &first_token(&ticket, 0));
        let log = server.log(1);
        (is_rejected && log.contains(&format!("{ALICE} expired")))
            .then_some(())
            .ok_or(log)
    });
}

#[test]
fn a_rotated_keytab_applies_without_a_restart_and_a_damaged_one_does_not() {
    let kdc = Kdc::start();
    let server = started(kdc.server(Product::Quorate));
    let (keytab, next) = (kdc.path("server.keytab"), kdc.path("next.keytab"));
    let first = ticket_of_alice(&kdc);
    kdc.administer(&format!("ktadd -k server.keytab {SERVICE}"));
    let second = ticket_of_alice(&kdc);
    kdc.administer(&format!("ktadd -k next.keytab {SERVICE}"));
    let third = ticket_of_alice(&kdc);
    let accepted =
        || [&first, &second, &third].map(|ticket| accepts(&server, &first_token(ticket, 0)));
    assert_eq!(accepted(), [true, true, false]);
    wait_for_log(&server, "key version 4");
    fs::write(&keytab, "damaged").unwrap();
    assert!(accepts(&server, &first_token(&second, 0)));
    fs::rename(next, &keytab).unwrap();
    assert_eq!(accepted(), [false, false, true]);
    fs::copy(kdc.path("alice.keytab"), keytab).unwrap();
    assert_eq!(accepted(), [false; 3]);
}

#[test]
fn a_principal_that_no_rule_matches_is_rejected() {
    let kdc = Kdc::start();
    let server = started(
        kdc.server(Product::Quorate)
            .with("security.auth_to_local", "RULE:[1:$1]")
            .with("allowSaslFailedClients", "true"),
    );
    assert_eq!(user_of(&server, kdc.login("alice.keytab")).unwrap(), ALICE);
    let error = user_of(&server, kdc.login("hbase.keytab")).unwrap_err();
    assert!(
        matches!(
            error,
            StartError::Connect(ConnectError::NotLetIn(LoginFault::KerberosRejected))
        ),
        "{error}"
    );
    wait_for_log(&server, "hbase/node1@QUORATE.TEST");
}

#[test]
fn check_reads_what_serve_reads_and_fails_if_sasl_users_are_locked_out() {
    const KEY: &str = "java.security.auth.login.config";
    let mut server = Ensemble::new(Product::Quorate, 1, None).unwrap();
    server.set_lines(1, Some(server.port_lines(1)));
    let jaas = server.folder(1).join("jaas.conf");
    fs::write(
        &jaas,
        "Server { a.DigestLoginModule required user_kafka=\"x\"; };",
    )
    .unwrap();
    let mut server = started(server.with(KEY, jaas.to_str().unwrap()));
    let line = format!(
        "create /brokers x --acl sasl:kafka:cdrwa,world:anyone:r -s {}",
        server.connect_string()
    );
    let created = quorate(&line.split(' ').collect::<Vec<_>>(), |_| {});
    assert!(created.success, "{}", created.stderr);
    server.stop(1).unwrap();
    server.unset(KEY);
    let config = server.write_config(1).unwrap();
    let check = |variable: &str, value: &str, flags: &[&str]| {
        let words = [&["check", config.to_str().unwrap(), "--"], flags].concat();
        quorate(&words, |command| {
            command.env(variable, value);
        })
    };
    let flag = format!("-Xmx1g -D{KEY}={}", jaas.display());
    let unread = check("KAFKA_OPTS", &flag, &[]);
    assert_eq!(unread.code, Some(2));
    assert_has(&unread.stdout, "KAFKA_OPTS");
    assert_names(&unread.stderr, &["/brokers", "sasl:kafka", KEY]);
    assert_eq!(check("SERVER_JVMFLAGS", &flag, &[]).code, Some(0));
    for (variable, value, flags, named) in [
        (
            "SERVER_JVMFLAGS",
            "-Dzookeeper.snapCount=many",
            &[][..],
            "SERVER_JVMFLAGS",
        ),
        ("QUORATE_TICK_MS", "soon", &[], "QUORATE_TICK_MS"),
        (
            "SERVER_JVMFLAGS",
            &flag,
            &["--tick-ms", "soon"],
            "--tick-ms",
        ),
    ] {
        let invalid = check(variable, value, flags);
        assert_eq!(invalid.code, Some(2));
        assert_has(&invalid.stderr, named);
    }
}
