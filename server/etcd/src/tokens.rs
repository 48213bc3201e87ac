//! Passwords, and the tokens that are given for them.
//!
//! A token is `time.revision.user.signature`, signed with the store's secret, so every server can check it. It lasts
//! for `etcd.tokenTtlMs` after it was made, and at each server for as long after its last use there. Whether its user
//! still has that password is judged by the store.

use std::collections::HashMap;
use std::time::Duration;

use base64::Engine as _;
use base64::prelude::{BASE64_STANDARD, BASE64_URL_SAFE_NO_PAD as BASE64};
use parking_lot::Mutex;
use quorate_server::serving::node::Node;
use quorate_state::kv::{Caller, Secret};
use ring::hmac;
use tonic::{Code, Status};

use crate::errors;
use crate::turns::Turns;

/// Tokens whose last use is remembered. Others last from when they were made.
const REMEMBERED_MAX: usize = 50_000;
/// bcrypt's, as in etcd; and the most for a hash that a client has made: each step doubles the time of a login.
const COST: u32 = 10;
const COST_MAX: u32 = 14;

#[derive(Debug)]
pub(crate) struct Tokens {
    /// With the time of their last use.
    used: Mutex<Used>,
    /// A hash takes a core for some 50 ms. However many log in, the others stay for all else.
    hashing: Turns,
}

#[derive(Debug)]
struct Used {
    tokens: HashMap<String, (Caller, i64)>,
    pruned_ms: i64,
    life_ms: i64,
}

pub(crate) fn sign(secret: &Secret, user: &str, revision: u64, now_ms: i64) -> String {
    let signed = format!("{now_ms}.{revision}.{}", BASE64.encode(user));
    let signature = hmac::sign(
        &hmac::Key::new(hmac::HMAC_SHA256, &secret.0),
        signed.as_bytes(),
    );
    format!("{signed}.{}", BASE64.encode(signature))
}

/// Whose it is, and when it was made.
fn verify(secret: &Secret, token: &str) -> Option<(Caller, i64)> {
    let (signed, signature) = token.rsplit_once('.')?;
    let key = hmac::Key::new(hmac::HMAC_SHA256, &secret.0);
    hmac::verify(&key, signed.as_bytes(), &BASE64.decode(signature).ok()?).ok()?;
    let mut parts = signed.split('.');
    let (made_ms, revision) = (parts.next()?.parse().ok()?, parts.next()?.parse().ok()?);
    let user = String::from_utf8(BASE64.decode(parts.next()?).ok()?).ok()?;
    Some((Caller::Token { user, revision }, made_ms))
}

impl Tokens {
    pub(crate) fn new(life: Duration) -> Self {
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        let life_ms = i64::try_from(life.as_millis()).unwrap_or(i64::MAX);
        Self {
            used: Mutex::new(Used::new(life_ms)),
            hashing: Turns::new(cores.div_ceil(4)),
        }
    }

    pub(crate) fn caller(&self, server: &Node, token: &str) -> Caller {
        let secret = || server.inspect_kv(|store| store.secret().clone()).ok();
        let caller = self
            .used
            .lock()
            .caller(token, server.clock.wall_ms(), secret);
        caller.unwrap_or(Caller::BadToken)
    }

    /// What is stored for a password: the hash that the client has made, or else one that is made here.
    pub(crate) async fn hash(&self, password: String, hashed: &str) -> Result<Secret, Status> {
        let hash = match password.is_empty() && !hashed.is_empty() {
            true => {
                let hash = BASE64_STANDARD.decode(hashed).ok();
                let cost = |hash: &str| {
                    hash.parse()
                        .ok()
                        .map(|parts: bcrypt::HashParts| parts.get_cost())
                };
                let hash = hash.and_then(|hash| String::from_utf8(hash).ok());
                hash.filter(|hash| cost(hash).is_some_and(|cost| cost <= COST_MAX))
            }
            false => self
                .hashing
                .run(move || bcrypt::hash(password, COST).ok())
                .await
                .ok()
                .flatten(),
        };
        let unusable = || {
            let why = format!(
                "hashedPassword must be a base64-encoded bcrypt hash with a cost of at most {COST_MAX}"
            );
            errors::etcd(Code::InvalidArgument, why)
        };
        Ok(Secret(hash.ok_or_else(unusable)?.into()))
    }

    /// Takes as long without a hash, so that the time does not tell which users there are.
    pub(crate) async fn is_password(&self, password: String, hash: Option<Secret>) -> bool {
        let compare = move || match hash {
            Some(hash) => bcrypt::verify(password, &String::from_utf8_lossy(&hash.0)),
            None => bcrypt::hash(password, COST).map(|_| false),
        };
        matches!(self.hashing.run(compare).await, Ok(Ok(true)))
    }
}

impl Used {
    fn new(life_ms: i64) -> Self {
        Self {
            tokens: HashMap::new(),
            pruned_ms: 0,
            life_ms,
        }
    }

    fn caller(
        &mut self,
        token: &str,
        now_ms: i64,
        secret: impl FnOnce() -> Option<Secret>,
    ) -> Option<Caller> {
        let life_ms = self.life_ms;
        let lives = |since_ms: i64| now_ms.saturating_sub(since_ms) <= life_ms;
        if !lives(self.pruned_ms) {
            self.tokens.retain(|_, (_, used_ms)| lives(*used_ms));
            self.pruned_ms = now_ms;
        }
        if let Some((caller, used_ms)) = self
            .tokens
            .get_mut(token)
            .filter(|(_, used_ms)| lives(*used_ms))
        {
            *used_ms = now_ms;
            return Some(caller.clone());
        }
        let (caller, _) = verify(&secret()?, token).filter(|(_, made_ms)| lives(*made_ms))?;
        if self.tokens.len() < REMEMBERED_MAX {
            self.tokens
                .insert(token.to_owned(), (caller.clone(), now_ms));
        }
        Some(caller)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIFE_MS: i64 = 5 * 60 * 1000;

    fn secret(text: &'static str) -> impl Fn() -> Option<Secret> + Copy {
        move || Some(Secret(text.into()))
    }

    #[test]
    fn a_token_lasts_for_five_minutes_after_its_last_use() {
        let token = sign(&Secret("s".into()), "a.b", 7, 1_000);
        let caller = Some(Caller::Token {
            user: "a.b".to_owned(),
            revision: 7,
        });
        let (mut here, mut elsewhere) = (Used::new(LIFE_MS), Used::new(LIFE_MS));
        for now_ms in [1_000 + LIFE_MS, 1_000 + 2 * LIFE_MS] {
            assert_eq!(here.caller(&token, now_ms, secret("s")), caller);
        }
        assert_eq!(elsewhere.caller(&token, 1_001 + LIFE_MS, secret("s")), None);
        assert_eq!(here.caller(&token, 1_001 + 3 * LIFE_MS, secret("s")), None);
    }

    #[test]
    fn a_token_that_was_changed_or_is_of_another_ensemble_is_nobodys() {
        let token = sign(&Secret("s".into()), "bob", 7, 1_000);
        let as_root = token.replace(&BASE64.encode("bob"), &BASE64.encode("root"));
        for (token, signed_by) in [(&*token, "t"), (&as_root, "s"), ("", "s"), ("...", "s")] {
            assert_eq!(
                Used::new(LIFE_MS).caller(token, 1_000, secret(signed_by)),
                None,
                "{token}"
            );
        }
    }
}
