//! The logins that this server knows, by cookie.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use quorate_server::admin::access::is_same;
use quorate_server::system::random::{Randomness as _, SystemRandomness};

/// A further one ends the oldest.
const LOGINS_MAX: usize = 64;
const LIFETIME: Duration = Duration::from_secs(8 * 3600);

#[derive(Clone)]
pub(crate) struct Login {
    cookie: String,
    begun: Instant,
    pub(crate) user: String,
    pub(crate) authorization: String,
    /// In each form: other sites can have a browser send its cookie, but cannot read this.
    pub(crate) token: String,
}

#[derive(Default)]
pub(crate) struct Logins(Mutex<VecDeque<Login>>);

impl Logins {
    /// Adds a login, and returns its cookie.
    pub(crate) fn begin(&self, user: &str, authorization: String) -> String {
        let cookie = secret();
        let mut all = self.0.lock();
        all.push_front(Login {
            cookie: cookie.clone(),
            begun: Instant::now(),
            user: user.to_owned(),
            authorization,
            token: secret(),
        });
        all.truncate(LOGINS_MAX);
        cookie
    }

    pub(crate) fn find(&self, cookie: &str) -> Option<Login> {
        let mut all = self.0.lock();
        all.retain(|login| login.begun.elapsed() < LIFETIME);
        all.iter()
            .find(|login| is_same(login.cookie.as_bytes(), cookie.as_bytes()))
            .cloned()
    }

    pub(crate) fn end(&self, login: &Login) {
        self.0.lock().retain(|other| other.cookie != login.cookie);
    }
}

fn secret() -> String {
    let mut bytes = [0; 16];
    SystemRandomness.fill(&mut bytes);
    format!("{:032x}", u128::from_be_bytes(bytes))
}
