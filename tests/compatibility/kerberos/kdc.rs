//! An MIT KDC on loopback, with its database, keytabs and configuration in a temporary directory.

use std::fs;
use std::net::TcpStream;
use std::process::Command;
use std::time::Duration;

use quorate_client::KerberosLogin;
use quorate_ports::reserve_address;
use quorate_tests::ensemble::Ensemble;
use quorate_tests::environment::isolated;
use quorate_tests::prerequisites::require_higher_tier;
use quorate_tests::process::{Process, run, succeed};
use quorate_tests::server::Product;
use quorate_tests::this_test::until;
use tempfile::TempDir;

pub(super) const SERVICE: &str = "zookeeper/localhost@QUORATE.TEST";
pub(super) const MODULE: &str = "com.sun.security.auth.module.Krb5LoginModule required";
pub(super) const LIMIT: Duration = Duration::from_secs(90);

/// The realm `QUORATE.TEST`. It has [`SERVICE`], `alice` and `hbase/node1`, whose keys are in `server.keytab`,
/// `alice.keytab` and `hbase.keytab`. Only `alice` needs pre-authentication.
pub(super) struct Kdc {
    process: Option<Process>,
    directory: TempDir,
}

impl Kdc {
    pub(super) fn start() -> Self {
        Self::with_encryption("aes256-cts-hmac-sha1-96")
    }

    /// All keys, including session keys, are of this type.
    pub(super) fn with_encryption(etype: &str) -> Self {
        require_higher_tier("krb5-kdc, krb5-admin-server and krb5-user");
        let mut kdc = Self {
            process: None,
            directory: TempDir::new().unwrap(),
        };
        let (address, home) = (format!("{}:8888", reserve_address()), kdc.path(""));
        let client = format!(
            "[libdefaults]\ndefault_realm = QUORATE.TEST\ndns_lookup_kdc = false\ndns_lookup_realm = false\n\
             dns_canonicalize_hostname = false\nrdns = false\nqualify_shortname = \"\"\nudp_preference_limit = 1\n\
             permitted_enctypes = {etype}\n[realms]\nQUORATE.TEST = {{\nkdc = {address}\n}}\n"
        );
        kdc.write("krb5.conf", &client);
        let server = format!(
            "[kdcdefaults]\nkdc_listen = {address}\nkdc_tcp_listen = {address}\n[logging]\ndefault = STDERR\n[realms]\n\
             QUORATE.TEST = {{\ndatabase_name = {home}db\nkey_stash_file = {home}stash\nmaster_key_type = {etype}\n\
             supported_enctypes = {etype}:normal\n}}\n"
        );
        kdc.write("kdc.conf", &server);
        let created = succeed(
            kdc.command("kdb5_util")
                .args(["create", "-s", "-P", "test"]),
        );
        created.expect("install krb5-kdc");
        kdc.administer(&format!(
            "addprinc -randkey {SERVICE}\nktadd -k server.keytab {SERVICE}\n\
             addprinc -randkey +requires_preauth alice\nktadd -k alice.keytab alice\n\
             addprinc -randkey hbase/node1\nktadd -k hbase.keytab hbase/node1"
        ));
        let mut command = kdc.command("krb5kdc");
        command.arg("-n");
        let log = kdc.directory.path().join("kdc.log");
        kdc.process = Some(Process::start("the KDC", command, &log).unwrap());
        until(|| TcpStream::connect(&address));
        kdc
    }

    pub(super) fn stop(&mut self) {
        self.process = None;
    }

    pub(super) fn path(&self, name: &str) -> String {
        format!("{}/{name}", self.directory.path().display())
    }

    pub(super) fn write(&self, name: &str, text: &str) -> String {
        fs::write(self.path(name), text).unwrap();
        self.path(name)
    }

    /// Makes a program use this realm and the credential cache `cache`.
    pub(super) fn configure(&self, command: &mut Command) {
        command
            .env("KRB5_CONFIG", self.path("krb5.conf"))
            .env("KRB5_KDC_PROFILE", self.path("kdc.conf"))
            .env("KRB5CCNAME", format!("FILE:{}", self.path("cache")));
    }

    fn command(&self, program: &str) -> Command {
        let mut command = isolated(program);
        self.configure(command.current_dir(self.directory.path()));
        command
    }

    /// Runs `kadmin.local` commands, one per line.
    pub(super) fn administer(&self, lines: &str) {
        let done = run(self.command("kadmin.local"), lines, LIMIT);
        let done = done.expect("install krb5-admin-server");
        assert!(done.success, "{}", done.stderr);
    }

    pub(super) fn kinit(&self, keytab: &str, principal: &str) {
        let done = succeed(self.command("kinit").args(["-k", "-t", keytab, principal]));
        done.expect("install krb5-user");
    }

    pub(super) fn login(&self, keytab: &str) -> KerberosLogin {
        let login = KerberosLogin::from_keytab(self.path(keytab));
        login.config(self.path("krb5.conf")).service(SERVICE)
    }

    /// A standalone server that is [`SERVICE`] and also knows the password user `bob`. It is not started.
    pub(super) fn server(&self, product: Product) -> Ensemble {
        let keytab = self.path("server.keytab");
        let mut modules = format!(
            "{MODULE} useKeyTab=true storeKey=true useTicketCache=false keyTab=\"{keytab}\" principal=\"{SERVICE}\";"
        );
        if product == Product::Quorate {
            modules +=
                "org.apache.zookeeper.server.auth.DigestLoginModule required user_bob=\"secret\";";
        }
        let jaas = self.write("server.jaas", &format!("Server {{ {modules} }};"));
        let provider = "org.apache.zookeeper.server.auth.SASLAuthenticationProvider";
        let mut server = Ensemble::new(product, 1, None).unwrap();
        server.set_lines(1, Some(server.port_lines(1)));
        server
            .with("java.security.auth.login.config", &jaas)
            .with("java.security.krb5.conf", &self.path("krb5.conf"))
            .with("authProvider.1", provider)
    }
}
