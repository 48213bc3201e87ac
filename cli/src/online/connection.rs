//! Server addresses and credentials, taken from arguments, then the environment, then a named
//! context.

mod credentials;
mod kerberos;

use std::path::PathBuf;
use std::time::Duration;

use clap::parser::ValueSource;
use clap::{ArgMatches, FromArgMatches};
use quorate_client::{Client, ClientBuilder, SaslLogin, TlsOptions};

use self::credentials::Credentials;
use super::contexts::{self, Auth, Context, unless_empty};
use super::failure;
use crate::shared::admin_port::Login;
use crate::{Exit, Failure, OrFail as _};

/// The `--auth` scheme for a user of the etcd API.
pub(super) const ETCD_SCHEME: &str = "etcd";
const SERVER_DEFAULT: &str = "127.0.0.1:2181";
/// The largest reply that the protocol can frame.
const REPLY_BYTES_MAX: usize = i32::MAX as usize;
const TIMEOUT_DEFAULT: Duration = Duration::from_secs(10);

/// The credentials of commands that use only a server's admin port.
#[derive(Clone, clap::Args)]
#[group(skip)]
pub(crate) struct AdminLogin {
    #[command(flatten)]
    auth: Auth,
    #[command(flatten)]
    tls: AdminTls,
}

/// The TLS flags of those commands.
#[derive(Clone, clap::Args)]
#[group(skip)]
pub(crate) struct AdminTls {
    /// For https://, trust the CA certificates in this PEM file
    #[arg(long, value_name = "FILE", env = unless_empty("QUORATE_CA"), hide_env_values = true, help_heading = "Connection")]
    ca: Option<PathBuf>,
    /// Client certificate (PEM)
    #[arg(long, value_name = "FILE", env = unless_empty("QUORATE_CERT"), hide_env_values = true, help_heading = "Connection")]
    cert: Option<PathBuf>,
    /// Private key of the client certificate [default: read from the --cert file]
    #[arg(long, value_name = "FILE", env = unless_empty("QUORATE_KEY"), hide_env_values = true, help_heading = "Connection")]
    key: Option<PathBuf>,
    /// Verify the server's certificate against this host name
    #[arg(long, value_name = "NAME", env = unless_empty("QUORATE_SERVER_NAME"), hide_env_values = true, help_heading = "Connection")]
    server_name: Option<String>,
}

impl AdminTls {
    pub(crate) fn options(&self) -> Result<Option<TlsOptions>, Failure> {
        let Self {
            ca,
            cert,
            key,
            server_name,
        } = self.clone();
        tls(Context {
            ca,
            cert,
            key,
            server_name,
            ..Context::default()
        })
    }
}

impl Login for AdminLogin {
    fn identities(&self) -> Result<Vec<(String, String)>, Failure> {
        Ok(Credentials::read(&self.auth.auth)?.identities)
    }

    fn tls(&self) -> Result<Option<TlsOptions>, Failure> {
        self.tls.options()
    }
}

impl Login for Options {
    fn identities(&self) -> Result<Vec<(String, String)>, Failure> {
        Ok(self.auth.clone())
    }

    fn tls(&self) -> Result<Option<TlsOptions>, Failure> {
        Ok(self.tls.clone())
    }
}

/// The server addresses, credentials and TLS settings for a connection.
#[derive(Clone, Debug)]
pub(crate) struct Options {
    /// A connect string.
    pub(crate) server: String,
    pub(crate) timeout: Duration,
    /// Authentication schemes, each with its credentials.
    pub(crate) auth: Vec<(String, String)>,
    /// The SASL login, if any.
    login: Option<SaslLogin>,
    pub(crate) tls: Option<TlsOptions>,
    /// The settings from flags and variables alone, which apply to any ensemble.
    given: Context,
    /// The settings in effect, from which another process can make the same options.
    pub(super) context: Context,
}

impl Options {
    /// Resolves the options. The order of precedence is flags, a context named by a flag,
    /// variables, and the current context. A context's credentials are only for its own servers: if
    /// other servers are specified, the context is ignored unless a flag also names it.
    pub(super) fn read(matches: &ArgMatches) -> Result<Self, Failure> {
        let given = Context::from_arg_matches(matches);
        let mut given = given.or_fail(Exit::Usage)?;
        let is_flag = |name: &str| matches.value_source(name) == Some(ValueSource::CommandLine);
        let named = given.context.take();
        let context = match (named, &given.server) {
            (Some(name), _) if is_flag("context") => {
                given = Context {
                    server: given.server.filter(|_| is_flag("server")),
                    auth: match is_flag("auth") {
                        true => given.auth,
                        false => Auth::default(),
                    },
                    ca: given.ca.filter(|_| is_flag("ca")),
                    cert: given.cert.filter(|_| is_flag("cert")),
                    key: given.key.filter(|_| is_flag("key")),
                    server_name: given.server_name.filter(|_| is_flag("server_name")),
                    ..given
                };
                contexts::named_with(&name, given.server.clone())?
            }
            (_, Some(_)) => Context::default(),
            (Some(name), None) => contexts::named(&name)?,
            (None, None) => contexts::current()?,
        };
        Self::new(given.clone().or(context), given)
    }

    pub(super) fn new(context: Context, given: Context) -> Result<Self, Failure> {
        let Credentials { identities, login } = Credentials::read(&context.auth.auth)?;
        Ok(Self {
            server: context
                .server
                .clone()
                .unwrap_or_else(|| SERVER_DEFAULT.to_owned()),
            timeout: given.timeout.unwrap_or(TIMEOUT_DEFAULT),
            auth: identities,
            login,
            tls: tls(context.clone())?,
            context,
            given,
        })
    }

    /// Returns `--timeout` or its variable, without the default.
    pub(crate) fn given_timeout(&self) -> Option<Duration> {
        self.given.timeout
    }

    /// Returns these options for other members of the same ensemble.
    pub(crate) fn at_members(&self, server: &str) -> Self {
        Self {
            server: server.to_owned(),
            ..self.clone()
        }
    }

    /// Returns the options of a named context, ignoring flags and variables.
    pub(super) fn of_context(name: &str) -> Result<Self, Failure> {
        Self::new(contexts::named(name)?, Context::default())
    }

    /// Returns options for another ensemble, given by a context name or a connect string.
    /// Credentials that came from this ensemble's context are not carried over.
    pub(crate) fn of_others(&self, server: &str) -> Result<Self, Failure> {
        let context = match server.contains([':', '/', ',']) {
            true => Context {
                server: Some(server.to_owned()),
                ..self.given.clone()
            },
            false => contexts::named(server)?,
        };
        Self::new(context, self.given.clone())
    }

    /// Opens a new session. `adjust` can change the builder, for example to set another timeout.
    pub(crate) async fn connect(
        &self,
        adjust: impl FnOnce(ClientBuilder) -> ClientBuilder,
    ) -> Result<Client, Failure> {
        let connected = adjust(self.builder()).connect().await;
        connected.map_err(|error| {
            kerberos::failure(&error)
                .unwrap_or_else(|| failure::of_connecting(&self.server, &error))
        })
    }

    pub(super) fn builder(&self) -> ClientBuilder {
        let mut builder = Client::builder(&self.server)
            .connect_timeout(self.timeout)
            .end_on_refusal(true)
            // Do not limit replies: a user who lists a million children wants all of them.
            .reply_bytes_max(REPLY_BYTES_MAX);
        for (scheme, proof) in self.auth.iter().filter(|(scheme, _)| scheme != ETCD_SCHEME) {
            builder = builder.authenticate(scheme, proof);
        }
        if let Some(login) = &self.login {
            builder = builder.sasl(login.clone());
        }
        if let Some(tls) = &self.tls {
            builder = builder.tls(tls.clone());
        }
        builder
    }
}

fn tls(context: Context) -> Result<Option<TlsOptions>, Failure> {
    let Context {
        ca,
        cert,
        key,
        server_name,
        any_host_name,
        ..
    } = context;
    let Some(ca) = ca else {
        let needs = [
            ("cert", cert.is_some()),
            ("key", key.is_some()),
            ("server-name", server_name.is_some()),
            ("any-host-name", any_host_name),
        ];
        return match needs.into_iter().find(|(_, given)| *given) {
            None => Ok(None),
            Some((name, _)) => Err(
                failure!(Usage: "--{name} requires TLS: also pass the CA certificate with --ca"),
            ),
        };
    };
    let mut options = TlsOptions::from_files(ca);
    match (cert, key) {
        (None, None) => {}
        (None, Some(_)) => {
            bail!(Usage: "--key requires --cert");
        }
        (Some(cert), key) => {
            let key = key.unwrap_or_else(|| cert.clone());
            options = options.client_files(cert, key);
        }
    }
    if let Some(name) = server_name {
        options = options.server_name(name);
    }
    if any_host_name {
        options = options.dangerously_accept_any_host_name();
    }
    let options = options.build();
    options.map(Some).or_fail(Exit::Usage)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn credentials_of_a_context_stay_with_its_servers() {
        let context = Context {
            server: Some("prod:2181".to_owned()),
            auth: Auth {
                auth: vec!["digest:me:secret".to_owned()],
            },
            ..Context::default()
        };
        let options = Options::new(context, Context::default());
        let options = options.expect("they are in order");
        assert_eq!(options.at_members("prod-2:2181").auth.len(), 1);
        let others = options.of_others("staging:2181").expect("a connect string");
        assert_eq!(
            (others.server.as_str(), others.auth.len()),
            ("staging:2181", 0)
        );
    }
}
