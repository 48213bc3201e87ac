//! Four-letter words: status queries that need no session.

use std::net::SocketAddr;
use std::time::Duration;

use crate::connect_string::Host;
use crate::dial::{DialError, Dialer};
use crate::environment::Randomness;
#[cfg(feature = "tls")]
use crate::tls::TlsOptions;

/// A client for four-letter words such as `srvr`, over TCP or TLS. It needs no session.
///
/// ```no_run
/// use std::time::Duration;
///
/// use quorate_client::{ConnectString, FourLetterWords};
///
/// # async fn example() -> Result<(), Box<dyn std::error::Error>> {
/// let servers: ConnectString = "zk1:2181,zk2:2181".parse()?;
/// for server in servers.hosts() {
///     let asked = FourLetterWords::new().ask(server, &["srvr"], Duration::from_secs(5)).await;
///     match asked {
///         Ok((_, answers)) => println!("{server}\n{}", answers[0]),
///         Err(error) => println!("{server}: {error}"),
///     }
/// }
/// # Ok(())
/// # }
/// ```
#[derive(Debug)]
pub struct FourLetterWords {
    dialer: Dialer,
}

impl Default for FourLetterWords {
    fn default() -> Self {
        Self::new()
    }
}

impl FourLetterWords {
    /// Creates a client that uses plain TCP.
    #[must_use]
    pub fn new() -> Self {
        // If a name has several addresses, any of them may be queried.
        let mut random = Randomness::system().generator();
        Self {
            dialer: Dialer::new(Vec::new(), &mut random),
        }
    }

    /// Enables TLS on every connection.
    #[cfg(feature = "tls")]
    #[must_use]
    pub fn tls(self, options: TlsOptions) -> Self {
        Self {
            dialer: self.dialer.with_tls(options),
        }
    }

    /// Sends `words` sequentially to one address of `server`, within the overall timeout `limit`.
    /// Returns that address and one response per word.
    ///
    /// A running server responds even when it is not serving clients. For a word that is not in its
    /// whitelist, the response is a message saying so.
    ///
    /// # Errors
    ///
    /// [`DialError`] if the server cannot be reached or does not respond.
    pub async fn ask(
        &self,
        server: &Host,
        words: &[&str],
        limit: Duration,
    ) -> Result<(SocketAddr, Vec<String>), DialError> {
        self.dialer.ask_words(server, words, limit).await
    }
}
