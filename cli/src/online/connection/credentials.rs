//! Parses credentials from `--auth` and the files that it names.
//!
//! Errors never quote the input, because it may contain a password.
//!
//! A server accepts any `digest` credentials, so a stray space would only show later as a missing permission. Lines of a
//! file are therefore trimmed, and whitespace at the edge of a user name or password that remains causes a warning.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Once;

use quorate_client::SaslLogin;
use quorate_server::config::encoding;
use quorate_server::config::jaas::{self, Section};

use super::kerberos;
use crate::online::contexts;
use crate::{Exit, Failure};

/// The default client section of a JAAS file.
const SECTION: &str = "Client";

/// The credentials that a client presents.
#[derive(Clone, Debug, Default)]
pub(super) struct Credentials {
    /// Authentication schemes, each with its credentials.
    pub(super) identities: Vec<(String, String)>,
    pub(super) login: Option<SaslLogin>,
}

impl Credentials {
    pub(super) fn read(given: &[String]) -> Result<Self, Failure> {
        let mut credentials = Self::default();
        for text in given {
            match trimmed(text).strip_prefix('@') {
                // A variable that was filled from a file often keeps the file's last line break.
                None => credentials.add_unquoted(
                    text.trim_start_matches(is_blank)
                        .trim_end_matches(['\r', '\n']),
                )?,
                Some(path) => credentials.add_file(path)?,
            }
        }
        Ok(credentials)
    }

    fn add_unquoted(&mut self, text: &str) -> Result<(), Failure> {
        static WARNING: Once = Once::new();
        self.add(text)?;
        if has_stray_blank(text) {
            WARNING.call_once(|| {
                say!(err: "warning: --auth: a user name or password begins or ends with whitespace, which counts as \
                    part of it: remove it, or if it is intended, put the line in double quotes in an @FILE");
            });
        }
        Ok(())
    }

    fn add(&mut self, text: &str) -> Result<(), Failure> {
        let (scheme, rest) = text.split_once(':').unwrap_or((text, ""));
        let scheme = trimmed(scheme);
        if scheme == kerberos::SCHEME {
            return self.log_in(kerberos::from_options(rest)?);
        }
        let parts = Some((scheme, rest)).filter(|(_, proof)| !proof.is_empty());
        let Some((scheme, proof)) = parts else {
            return Err(usage(
                "--auth: expected a scheme and credentials, such as digest:user:password",
            ));
        };
        let login = match scheme {
            "sasl" => SaslLogin::digest_md5,
            "scram" => SaslLogin::scram_sha_256,
            _ if proof.contains(':')
                && !["digest", "x509", "ip", super::ETCD_SCHEME].contains(&scheme) =>
            {
                return Err(usage(
                    "--auth: the value must begin with a scheme, as in digest:user:password",
                ));
            }
            _ => {
                self.identities.push((scheme.to_owned(), proof.to_owned()));
                return Ok(());
            }
        };
        match proof.split_once(':') {
            Some((user, password)) => self.log_in(login(user, password)),
            None => Err(usage(&format!(
                "--auth: expected a user and a password, as in {scheme}:user:password"
            ))),
        }
    }

    fn log_in(&mut self, login: SaslLogin) -> Result<(), Failure> {
        match self.login.replace(login) {
            None => Ok(()),
            Some(_) => Err(usage(
                "--auth: only one SASL login is allowed per connection",
            )),
        }
    }

    /// Adds the credentials from a file: either lines in the format of `--auth`, or a Java client's
    /// JAAS file.
    fn add_file(&mut self, named: &str) -> Result<(), Failure> {
        let whole = contexts::expanded(Path::new(named));
        let (path, section) = match named.rsplit_once('#') {
            Some((path, section)) if !whole.exists() => {
                (contexts::expanded(Path::new(path)), section)
            }
            _ => (whole, SECTION),
        };
        let text = contexts::text_of(&path)?;
        match jaas::parse(&text) {
            Ok(sections) if !sections.is_empty() => {
                self.log_in(login_of(&path, sections, section)?)
            }
            Err(error) if text.contains("LoginModule") => {
                Err(usage(&format!("{}: {error}", path.display())))
            }
            _ => self.add_lines(&path, &text),
        }
    }

    /// Trailing whitespace is part of a password, as in earlier releases. Double quotes around the line state that it is intended.
    fn add_lines(&mut self, path: &Path, text: &str) -> Result<(), Failure> {
        let path = path.display();
        let lines = (1..).zip(text.lines().map(|line| line.trim_start_matches(is_blank)));
        let mut lines = lines
            .filter(|(_, line)| !line.is_empty() && !line.starts_with('#'))
            .peekable();
        if lines.peek().is_none() {
            say!(err: "warning: {path} contains no credentials: add a line such as digest:user:password");
        }
        lines.try_for_each(|(number, line): (usize, &str)| {
            encoding::check(line, number).map_err(|error| usage(&format!("{path}: {error}")))?;
            let quoted = trimmed(line).strip_prefix('"');
            let added = match quoted.and_then(|it| it.strip_suffix('"')) {
                Some(quoted) => self.add(quoted),
                None => self.add_unquoted(line),
            };
            added.map_err(|failure| usage(&format!("{path}: line {number}: {}", failure.message)))
        })
    }
}

/// Whitespace, and the zero-width characters that come with text copied from a web page.
fn is_blank(c: char) -> bool {
    c.is_whitespace() || matches!(c, '\u{200b}' | '\u{2060}' | '\u{feff}')
}

fn trimmed(text: &str) -> &str {
    text.trim_matches(is_blank)
}

fn has_stray_blank(text: &str) -> bool {
    !text.starts_with(kerberos::SCHEME)
        && text
            .splitn(3, ':')
            .skip(1)
            .any(|part| part != trimmed(part))
}

/// Returns the SASL login from the `wanted` section of a JAAS file.
fn login_of(path: &Path, sections: Vec<Section>, wanted: &str) -> Result<SaslLogin, Failure> {
    let names: Vec<String> = sections.iter().map(|found| found.name.clone()).collect();
    let found = sections.into_iter().find(|found| found.name == wanted);
    let modules = found.map(|found| found.modules).unwrap_or_default();
    let is_kerberos = modules.iter().any(|module| module.class.contains("Krb5"));
    let options = modules.into_iter().flat_map(|module| module.options);
    let options: BTreeMap<String, String> = options.collect();
    let why = match (options.get("username"), options.get("password")) {
        (Some(user), Some(password)) => return Ok(SaslLogin::digest_md5(user, password)),
        _ if is_kerberos => return Ok(kerberos::from_jaas(&options)),
        _ => "has no username and password",
    };
    Err(usage(&format!(
        "{}: section {wanted} {why}; the file contains {}; select another section with @FILE#NAME",
        path.display(),
        names.join(", ")
    )))
}

fn usage(message: &str) -> Failure {
    Failure::new(Exit::Usage, message)
}

#[cfg(test)]
mod tests {
    use quorate_client::KerberosLogin;

    use super::*;

    fn of(given: &[&str]) -> Result<Credentials, String> {
        let given: Vec<String> = given.iter().map(|text| (*text).to_owned()).collect();
        Credentials::read(&given).map_err(|failure| failure.message)
    }

    #[test]
    fn auth_accepts_one_sasl_login_alongside_other_credentials() {
        let found = of(&["digest:bob:x:y", "sasl:alice:her: password"]).expect("both are good");
        let digest = ("digest".to_owned(), "bob:x:y".to_owned());
        assert_eq!(found.identities, [digest]);
        assert_eq!(
            found.login,
            Some(SaslLogin::digest_md5("alice", "her: password"))
        );
        let scram = of(&["scram:alice:x"]).expect("it is good").login;
        assert_eq!(scram, Some(SaslLogin::scram_sha_256("alice", "x")));
        for (wrong, words) in [
            (&["sasl:secret"][..], "as in sasl:user:password"),
            (&["sasl:a:secret", "scram:a:secret"], "one SASL login"),
            (&["alice:secret:x"], "begin with a scheme"),
            (&["secret"], "a scheme and credentials"),
        ] {
            let error = of(wrong).expect_err("it is wrong");
            assert!(
                error.contains(words) && !error.contains("secret"),
                "{error}"
            );
        }
    }

    #[test]
    fn whitespace_is_ignored_except_in_names_and_passwords() {
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().join("credentials");
        let read = |text: &str| {
            std::fs::write(&path, text).expect("it is written");
            of(&[&format!("@{} ", path.display())])
        };
        let bob = |proof: &str| vec![("digest".to_owned(), proof.to_owned())];
        for (text, proof) in [
            ("digest:bob:a b  \n", "bob:a b  "),
            ("# note: for bob\r\n\t digest:bob:x\r\n \r\n", "bob:x"),
            ("\u{200b}digest :bob:x", "bob:x"),
            ("\"digest:bob:x \" \n", "bob:x "),
        ] {
            assert_eq!(read(text).expect(text).identities, bob(proof));
        }
        assert!(read(" \n").expect("it is empty").identities.is_empty());
        assert!(
            read("\nsecret")
                .expect_err("it has no scheme")
                .contains("line 2")
        );
        assert_eq!(
            of(&["digest:bob:x\r\n"]).expect("it is good").identities,
            bob("bob:x")
        );
        assert!(
            ["digest:bob:x ", "digest: bob:x", "sasl:bob: x"]
                .into_iter()
                .all(has_stray_blank)
        );
        assert!(!has_stray_blank("digest:bob:a: b"));
    }

    #[test]
    fn kerberos_accepts_only_known_options() {
        let login = KerberosLogin::from_keytab("/k")
            .principal("a@R")
            .service("zk");
        let found = of(&["kerberos:keytab=/k, principal=a@R,service=zk"]).expect("it is good");
        assert_eq!(found.login, Some(SaslLogin::kerberos(login)));
        assert!(of(&["kerberos"]).expect("it is good").login.is_some());
        for wrong in ["kerberos:alice:secret", "kerberos:keytab=/k,cache=/c"] {
            assert!(!of(&[wrong]).expect_err(wrong).contains("secret"));
        }
    }

    #[test]
    fn invalid_utf_8_is_ignored_in_a_comment_and_refused_in_a_password() {
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().join("auth");
        let read = |bytes: &[u8]| {
            std::fs::write(&path, bytes).expect("it is written");
            of(&[&format!("@{}", path.display())])
        };
        let found = read(b"# f\xfcr\ndigest:a:b\n").expect("valid credentials");
        assert_eq!(found.identities, [("digest".to_owned(), "a:b".to_owned())]);
        for bytes in [
            &b"# f\xfcr\ndigest:a:secret\xe4\n"[..],
            b"// f\xfcr\nClient { DigestLoginModule required username=a password=\"secret\xe4\"; };",
        ] {
            let error = read(bytes).expect_err("the password is not UTF-8");
            assert!(error.contains("line 2") && error.contains("iconv"), "{error}");
            assert!(!error.contains("secret"), "{error}");
        }
    }

    #[test]
    fn login_is_read_from_a_jaas_file() {
        let folder = tempfile::tempdir().expect("a folder");
        let path = folder.path().join("jaas.conf");
        let module = "org.apache.zookeeper.server.auth.DigestLoginModule required";
        let text = format!(
            "Server {{ {module} user_a=\"secret\"; }};\nClient {{ {module} username=\"al:ice\" password=\"b\\\"c\"; }};\n\
             Solr {{ {module} username=\"solr\" password=\"d\"; }};"
        );
        let named = format!("@{}", path.display());
        let write = |text: &str| std::fs::write(&path, text).expect("it is written");
        write(&text);
        for (named, user, password) in [
            (named.clone(), "al:ice", "b\"c"),
            (format!("{named}#Solr"), "solr", "d"),
        ] {
            let found = of(&[&named]).expect("it is a client's");
            assert_eq!(found.login, Some(SaslLogin::digest_md5(user, password)));
        }
        let error = of(&[&format!("{named}#Server")]).expect_err("it is no client's");
        assert!(
            error.contains("no username") && !error.contains("secret"),
            "{error}"
        );
        write(&text[..text.len() - 5]);
        let error = of(&[&named]).expect_err("it is cut off");
        assert!(error.contains("jaas.conf: line 3"), "{error}");
        write("digest:a:{b}\n\nsasl:alice:x\n");
        let found = of(&[&named]).expect("they are lines");
        assert!(found.identities.len() == 1 && found.login.is_some());
    }
}
