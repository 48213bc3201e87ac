//! Who clients may prove to be, and the file with SASL's users.

use std::collections::BTreeSet;
use std::os::unix::fs::PermissionsExt as _;

use super::*;

const DIGEST: &str = "org.apache.zookeeper.server.auth.DigestLoginModule required";

/// A `zoo.cfg` that names a file `jaas.conf` with this text, and has `lines` behind that.
fn with_jaas(text: &str, lines: &str) -> Files {
    let files = Files::with("");
    let path = files.path("jaas.conf");
    files.write("jaas.conf", text.as_bytes());
    fs::set_permissions(&path, fs::Permissions::from_mode(0o640)).unwrap();
    let data = files.path("data");
    let config = format!(
        "dataDir={}\nclientPort=2181\njava.security.auth.login.config={}\n{lines}",
        data.display(),
        path.display()
    );
    files.write("zoo.cfg", config.as_bytes());
    files
}

fn users(config: &Config) -> Vec<(&str, &str)> {
    let users = config.authentication.sasl_users.as_deref().unwrap();
    users
        .iter()
        .map(|(name, password)| (&**name, password.expose()))
        .collect()
}

#[test]
fn the_users_are_those_of_the_section_that_counts() {
    let text = format!(
        "QuorumServer {{ {DIGEST} user_q=\"1\"; }};\nServer {{ {DIGEST} user_a=\"2\" user_b=\"3\" user_a=\"4\"; }};\n\
         Mine {{ {DIGEST} user_super=\"5\"; }};"
    );
    let files = with_jaas(&text, "");
    assert_eq!(files.warnings(), [""; 0]);
    let config = files.config();
    assert_eq!(users(&config), [("b", "3"), ("a", "4")]);
    assert!(config.authentication.sasl_enabled);
    assert!(!format!("{config:?}").contains("\"4\""), "a password shows");
    let mine = with_jaas(
        &text,
        "zookeeper.sasl.serverconfig=Mine\nSASLAuthenticationProvider.superPassword=6\n",
    );
    assert_eq!(users(&mine.config()), [("super", "6")]);
}

#[cfg(feature = "kerberos")]
#[test]
fn kerberos_satisfies_required_sasl_and_its_mistakes_stop_startup() {
    let keys = Files::with("");
    let entry = [
        0, 1, 0, 1, b'R', 0, 1, b'z', 0, 0, 0, 1, 0, 0, 0, 0, 1, 0, 17, 0, 16,
    ];
    keys.write(
        "keytab",
        &[&[5, 2, 0, 0, 0, 37][..], &entry, &[9; 16]].concat(),
    );
    keys.write("krb5.conf", b"[libdefaults]\ndefault_realm = R");
    fs::set_permissions(keys.path("keytab"), fs::Permissions::from_mode(0o600)).unwrap();
    let files = |keytab: &str, principal: &str, line: &str| {
        let (keytab, conf) = (keys.path(keytab), keys.path("krb5.conf"));
        let jaas = format!(
            "Server {{ a.Krb5LoginModule required storeKey=true keyTab=\"{}\" principal=\"{principal}\"; }};",
            keytab.display()
        );
        with_jaas(
            &jaas,
            &format!("java.security.krb5.conf={}\n{line}\n", conf.display()),
        )
    };
    for principal in ["z", "z@R", "*"] {
        let good = files("keytab", principal, "sessionRequireClientSASLAuth=true");
        let (config, warnings) = good.load().unwrap();
        assert!(warnings.is_empty() && config.authentication.sasl_enabled);
        assert!(config.kerberos.unwrap().could_authenticate("alice@R"));
    }
    has(&files("absent", "z", "").error(), "absent");
    names(&files("keytab", "y", "").error(), &["y@R", "z@R"]);
    let rule = files("keytab", "z", "security.auth_to_local=RULE:[1");
    has(&rule.error(), "security.auth_to_local");
    let outcome = |line| format!("{:?}", files("keytab", "z", line).load());
    for (line, says) in outcomes::KERBEROS_OUTCOMES {
        has(&outcome(line), says);
        assert!(!outcome("").contains(says), "{line}");
    }
    has(
        &outcome("kerberos.removeHostFromPrincipal=True"),
        "removes_host: false",
    );
}

#[test]
fn the_file_may_be_named_as_java_has_it() {
    let files = with_jaas(&format!("Server {{ {DIGEST} user_a=\"b\"; }};"), "");
    let path = files.path("jaas.conf").display().to_string();
    for written in [
        format!("={path}"),
        format!("file:{path}"),
        format!("file://{path}"),
    ] {
        let named = flag("java.security.auth.login.config", "-D", &written);
        let (config, _) = Config::load(Some(&files.path("zoo.cfg")), &[named]).unwrap();
        assert_eq!(users(&config), [("a", "b")], "{written}");
    }
}

#[test]
fn a_server_without_users_starts_and_says_so() {
    for line in [
        "authProvider.1=org.apache.zookeeper.server.auth.SASLAuthenticationProvider",
        "allowSaslFailedClients=true",
        "superUser.1=root",
        "sasl.serverconfig=Mine",
        "SASLAuthenticationProvider.superPassword=secret",
    ] {
        let warnings = Files::with(&format!("{line}\n")).warnings();
        let warning = only(&warnings);
        let words = "SASL: set java.security.auth.login.config";
        has(warning, words);
        assert!(!warning.contains("secret"), "{warning}");
    }
    assert_eq!(
        Files::with("allowSaslFailedClients=false\n").warnings(),
        [""; 0]
    );
    let alone =
        Files::with("authProvider.1=org.apache.zookeeper.server.auth.SASLAuthenticationProvider\n");
    let config = alone.load().unwrap().0.authentication;
    assert!(config.sasl_enabled && config.sasl_users.is_none());
    for (text, warning) in [
        " => SASL: the file has no section Server",
        "Serber { x required; }; => the file has no section Server, only Serber: rename",
        "Server { x required; }; => defines no users: add user_NAME=",
    ]
    .map(case)
    {
        let warnings = with_jaas(text, "").warnings();
        has(only(&warnings), warning);
    }
}

#[test]
fn a_file_that_cannot_be_used_stops_the_server_with_what_to_do() {
    let kerberos = "Server { com.sun.security.auth.module.Krb5LoginModule required; };";
    for (text, words) in [
        (kerberos, "Kerberos"),
        (
            "Server {\n x required user_a=\"secret\n",
            "jaas.conf:2: unterminated quote",
        ),
    ] {
        let error = with_jaas(text, "").error();
        has(&error, words);
        assert!(!error.contains("secret"), "{error}");
    }
    // For others, such as clients and the servers among themselves.
    assert!(
        with_jaas(&kerberos.replace("Server", "Client"), "")
            .load()
            .is_ok()
    );
    let missing = Files::with("java.security.auth.login.config=/nowhere/jaas.conf\n").error();
    begins(&missing, "/nowhere/jaas.conf: cannot be read");
}

#[test]
fn passwords_that_everybody_can_read_are_warned_of() {
    let files = with_jaas(&format!("Server {{ {DIGEST} user_a=\"b\"; }};"), "");
    let path = files.path("jaas.conf");
    fs::set_permissions(path, fs::Permissions::from_mode(0o644)).unwrap();
    let warnings = files.warnings();
    has(only(&warnings), "chmod o-r");
}

#[test]
fn what_is_required_has_to_be_possible() {
    let required = |lines: &str| {
        let files = with_jaas(&format!("Server {{ {DIGEST} user_a=\"b\"; }};"), lines);
        files
            .load()
            .map(|(config, _)| config.authentication.required_schemes)
    };
    let schemes = |names: &[&str]| {
        names
            .iter()
            .map(|name| (*name).to_owned())
            .collect::<BTreeSet<_>>()
    };
    assert_eq!(required("").unwrap(), schemes(&[]));
    assert_eq!(
        required("enforce.auth.schemes=digest\n").unwrap(),
        schemes(&[])
    );
    let both = "enforce.auth.enabled=true\nenforce.auth.schemes= sasl , x509\n";
    assert_eq!(required(both).unwrap(), schemes(&["sasl", "x509"]));
    // As in ZooKeeper the older key counts more.
    let older = format!("{both}sessionRequireClientSASLAuth=true\n");
    assert_eq!(required(&older).unwrap(), schemes(&["sasl"]));
    for lines in [
        "enforce.auth.enabled=true\nenforce.auth.schemes=kerberos\n",
        "enforce.auth.enabled=true\nenforce.auth.schemes=digest\nDigestAuthenticationProvider.enabled=false\n",
    ] {
        let error = required(lines).unwrap_err().to_string();
        has(&error, "no client can authenticate with the scheme");
    }
    let nobody = with_jaas(
        "Server { x required; };",
        "sessionRequireClientSASLAuth=true\n",
    )
    .error();
    has(&nobody, "no client could authenticate with SASL");
    let misnamed = with_jaas(
        "Serber { x required user_a=\"b\"; };",
        "sessionRequireClientSASLAuth=true\n",
    )
    .error();
    let words = "with SASL: jaas.conf: the file has no section Server, only Serber";
    has(&misnamed, words);
}

#[test]
fn certificates_are_required_only_where_clients_can_show_them() {
    let x509 = "enforce.auth.enabled=true\nenforce.auth.schemes=x509\n";
    let port = "secureClientPort=2281\nssl.keyStore.location=/k\nssl.trustStore.location=/t\n";
    for (lines, reason) in [
        ("", "add secureClientPort"),
        (
            &*format!("{port}ssl.clientAuth=none\n"),
            "ssl.clientAuth=none",
        ),
    ] {
        let error = Files::with(&format!("{x509}{lines}")).error();
        has(&error, reason);
        // Clients can do with another scheme.
        let either = format!("{},digest", x509.trim_end());
        let warnings = Files::with(&format!("{either}\n{lines}")).warnings();
        has(only(&warnings), reason);
    }
    for client_auth in ["need", "want"] {
        let lines = format!("{x509}{port}ssl.clientAuth={client_auth}\n");
        assert_eq!(Files::with(&lines).warnings(), [""; 0]);
    }
}

#[test]
fn an_option_that_makes_nobody_a_user_is_named_without_its_value() {
    let text = format!("Server {{ {DIGEST} user_a=\"1\" usr_bob=\"secret\"; }};");
    let warnings = with_jaas(&text, "").warnings();
    let warning = only(&warnings);
    has(warning, "usr_bob in section Server has no effect");
    assert!(!warning.contains("secret"), "{warning}");
}

#[test]
fn superusers_count_as_they_are_written() {
    let files = Files::with(
        "superUser=root\nsuperUser.2=\"quoted\"\nX509AuthenticationProvider.superUser=CN=a b, OU=c # d\n",
    );
    let config = files.load().unwrap().0.authentication;
    let superusers: Vec<&String> = config.sasl_superusers.iter().collect();
    assert_eq!(superusers, ["\"quoted\"", "root"]);
    assert_eq!(config.x509_superuser.as_deref(), Some("CN=a b, OU=c # d"));
    assert_eq!(
        Files::with("superuser=root\n")
            .load()
            .unwrap()
            .0
            .authentication
            .sasl_superusers
            .len(),
        0
    );
}

#[test]
fn an_audit_log_is_kept_only_if_it_is_asked_for() {
    let audit = |lines: &str| Files::with(lines).config().authentication.audit;
    assert_eq!(audit("audit.enable=false\n"), None);
    let default = audit("audit.enable=true\n").unwrap();
    assert_eq!(
        (default.file, default.file_bytes_max, default.files_kept),
        (None, 10 << 20, 10)
    );
}

#[test]
fn debug_output_has_no_secret() {
    let lines =
        "DigestAuthenticationProvider.superDigest=super:hunter2=\nssl.keyStore.password=hunter2";
    let files = Files::with(&format!("{}{lines}\n", outcomes::ALL_ON));
    let (config, _) = files.load().unwrap();
    has(config.super_digest.as_ref().unwrap().expose(), "hunter2");
    let output = format!("{config:?}");
    assert!(!output.contains("hunter2"), "{output}");
}
