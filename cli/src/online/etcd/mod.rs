//! The commands that speak etcd's API, to Quorate or to etcd: how they connect, and what its errors mean.

pub(crate) mod import;
pub(super) mod kv;

use quorate_etcd::client::{Client, Code, Responses, Status};
use quorate_etcd::wire::{
    KeyValue, LeaseTimeToLiveRequest, LeaseTimeToLiveResponse, Message, RangeRequest,
    RangeResponse, WatchCreateRequest, WatchRequest, WatchResponse,
};
use quorate_server::locks::keys::{KeyLock, NODE_ELECTIONS, PYTHON_LOCKS, key_lock, queue_of};
use quorate_server::system::network::tls::is_certificate_rejected;
use quorate_state::kv::Keys;
use tokio::time::timeout;

use super::connection::{ETCD_SCHEME, Options};
use super::output::escaped;
use super::throttle::Wait;
use crate::shared::client_certificate;
use crate::{Exit, Failure};

const PORT: u16 = 2379;
const RANGE: &str = "/etcdserverpb.KV/Range";
/// Keys that are asked for at once.
const PAGE: i64 = 1_000;
/// What a restore reads at once, as far as the previous page predicts that, and the keys of its first page.
const RESTORE_PAGE_BYTES: usize = 2 << 20;
const RESTORE_FIRST_PAGE: i64 = 8;
const UNIMPLEMENTED: &str = "--endpoint must point to a Quorate server";

/// One of several servers, and the way to the others.
pub(super) struct Etcd {
    client: Client,
    /// The one that answers is the first.
    urls: Vec<String>,
    options: Options,
    is_unthrottled: bool,
}

impl Etcd {
    /// `urls` have commas between them. Without any, the servers of `options` are asked at etcd's usual port.
    pub(super) async fn connect(options: &Options, urls: Option<&str>) -> Result<Self, Failure> {
        let servers = options
            .server
            .split('/')
            .next()
            .unwrap_or_default()
            .split(',');
        let usual = |server: &str| format!("{}:{PORT}", host_and_port(server).0);
        let urls = match urls {
            Some(urls) => urls
                .split(',')
                .map(|url| url.trim().trim_end_matches('/').to_owned())
                .collect(),
            None => servers.map(usual).collect(),
        };
        Self::first_of(urls, options.clone()).await
    }

    /// Goes on with the next server that answers, and logs in anew.
    async fn reconnect(&mut self) -> Result<(), Failure> {
        self.urls.rotate_left(1);
        *self = Self::first_of(self.urls.clone(), self.options.clone()).await?;
        Ok(())
    }

    async fn first_of(mut urls: Vec<String>, options: Options) -> Result<Self, Failure> {
        let mut failures = Vec::new();
        for _ in 0..urls.len() {
            match timeout(options.timeout, connect(&urls[0], &options)).await {
                Ok(Ok(client)) => {
                    return Ok(Self {
                        client,
                        urls,
                        options,
                        is_unthrottled: false,
                    });
                }
                Ok(Err(failure)) if failure.exit != Exit::Unavailable => return Err(failure),
                Ok(Err(failure)) => failures.push(format!("{}: {}", urls[0], failure.message)),
                Err(_) => failures.push(format!("{}: no response", urls[0])),
            }
            urls.rotate_left(1);
        }
        bail!(Unavailable: "{}: check that the server is running, that it serves the etcd API on that port, and that the TLS settings match", failures.join("; "))
    }

    /// Makes calls wait out rate limits, and lists use pages of few bytes, and smaller ones if a response is refused.
    pub(super) fn unthrottled(mut self) -> Self {
        self.is_unthrottled = true;
        self
    }

    pub(super) async fn call<A: Message>(
        &self,
        path: &'static str,
        request: &impl Message,
    ) -> Result<A, Failure> {
        let mut wait = Wait::default();
        loop {
            match self.call_once(path, request).await {
                Err(failure)
                    if self.is_unthrottled && is_rate_limit(&failure) && wait.pause().await => {}
                result => return result,
            }
        }
    }

    /// Never waits for a rate limit.
    pub(super) async fn call_once<A: Message>(
        &self,
        path: &'static str,
        request: &impl Message,
    ) -> Result<A, Failure> {
        match timeout(self.options.timeout, self.client.call(path, request)).await {
            Ok(answer) => answer.map_err(|status| self.failure(&status)),
            Err(_) => {
                bail!(Unavailable: "{}: no response within --timeout; a write may have been applied", self.urls[0])
            }
        }
    }

    fn failure(&self, status: &Status) -> Failure {
        let mut failure = Failure::from(status);
        failure.message = format!("{}: {}", self.urls[0], failure.message);
        failure
    }

    /// Gives all these keys to `take` in pages, with the revision that they are of, which is the newest for 0. Returns that.
    pub(super) async fn list(
        &self,
        (keys, revision): (Keys, i64),
        mut take: impl AsyncFnMut(i64, RangeResponse) -> Result<(), Failure>,
    ) -> Result<i64, Failure> {
        let mut request = RangeRequest {
            key: keys.key,
            range_end: keys.end,
            limit: if self.is_unthrottled {
                RESTORE_FIRST_PAGE
            } else {
                PAGE
            },
            revision,
            ..RangeRequest::default()
        };
        let mut limit_max = PAGE;
        loop {
            let page: RangeResponse = match self.call(RANGE, &request).await {
                Err(failure)
                    if self.is_unthrottled && failure.exit == Exit::Other && request.limit > 1 =>
                {
                    request.limit /= 2;
                    limit_max = request.limit;
                    continue;
                }
                page => page?,
            };
            if request.revision == 0 {
                request.revision = page.header.as_ref().map_or(0, |header| header.revision);
            }
            let next = page
                .kvs
                .last()
                .filter(|_| page.more)
                .map(|last| [&last.key[..], &[0]].concat());
            if self.is_unthrottled {
                let largest = page.kvs.iter().map(|it| it.value.len()).max();
                let fitting = RESTORE_PAGE_BYTES / largest.unwrap_or(0).max(1);
                request.limit = i64::try_from(fitting).unwrap_or(PAGE).clamp(1, limit_max);
            }
            take(request.revision, page).await?;
            match next {
                Some(next) => request.key = next.into(),
                None => return Ok(request.revision),
            }
        }
    }

    pub(super) async fn all(&self, keys: Keys, revision: i64) -> Result<Vec<KeyValue>, Failure> {
        let mut all = Vec::new();
        let listed = self.list((keys, revision), async |_, page| {
            all.extend(page.kvs);
            Ok(())
        });
        listed.await?;
        Ok(all)
    }

    async fn watch(
        &self,
        keys: Keys,
        start_revision: i64,
    ) -> Result<Responses<WatchResponse>, Failure> {
        let create = WatchCreateRequest {
            key: keys.key,
            range_end: keys.end,
            start_revision,
            ..Default::default()
        };
        let request = WatchRequest {
            create_request: Some(create),
            ..WatchRequest::default()
        };
        let stream = self
            .client
            .stream("/etcdserverpb.Watch/Watch", &request)
            .await;
        stream.map_err(|status| self.failure(&status))
    }

    /// Cancel safe.
    async fn next(&self, watch: &mut Responses<WatchResponse>) -> Result<WatchResponse, Failure> {
        let response = watch.next().await.map_err(|status| self.failure(&status))?;
        match (response.canceled, response.compact_revision) {
            (false, _) => Ok(response),
            (true, 0) => {
                bail!(Other: "{}: the watch was rejected: {}", self.urls[0], response.cancel_reason)
            }
            (true, oldest) => {
                bail!(Conflict: "{}: revisions before {oldest} are compacted: start again from a later revision", self.urls[0])
            }
        }
    }
}

/// The keys of those who hold or wait for the lock or election `name`, in their order, each with its lease's time to live.
/// Returns `None` if there are keys of that name, but not in a layout that is known.
pub(super) async fn line(
    options: &Options,
    urls: Option<&str>,
    name: &str,
) -> Result<Option<Vec<(KeyValue, Option<i64>)>>, Failure> {
    let etcd = Etcd::connect(options, urls).await?;
    let Some(mut keys) = contenders(&etcd, name).await? else {
        return Ok(None);
    };
    keys.sort_by_key(|kv| kv.create_revision);
    let mut line = Vec::new();
    for kv in keys {
        let request = LeaseTimeToLiveRequest {
            id: kv.lease,
            keys: false,
        };
        let lease: LeaseTimeToLiveResponse = etcd
            .call("/etcdserverpb.Lease/LeaseTimeToLive", &request)
            .await?;
        line.push((kv, (lease.ttl >= 0).then_some(lease.granted_ttl)));
    }
    Ok(Some(line))
}

async fn contenders(etcd: &Etcd, name: &str) -> Result<Option<Vec<KeyValue>>, Failure> {
    let below = |name: &str| Keys::with_prefix(format!("{name}/").into());
    let is_queue = |keys: &[KeyValue], name: &str| {
        let mut keys = keys.iter();
        keys.any(|kv| queue_of(&kv.key, kv.lease) == Some(name))
    };
    // Every key with the prefix counts, as it does for the contenders themselves.
    let queued = etcd.all(below(name), 0).await?;
    if is_queue(&queued, name) {
        return Ok(Some(queued));
    }
    let mut is_known = queued.is_empty();
    // A user may be allowed to read only the prefix.
    let mut is_denied = false;
    let mut unless_denied = |result: Result<Vec<KeyValue>, Failure>| match result {
        Err(failure) if failure.exit == Exit::Denied => {
            is_denied = true;
            Ok(Vec::new())
        }
        result => result,
    };
    let singles = [name.to_owned(), format!("{PYTHON_LOCKS}{name}")];
    for key in singles.iter().filter(|key| !key.is_empty()) {
        for mut kv in unless_denied(etcd.all(Keys::one(key.clone().into()), 0).await)? {
            match key_lock(key, &kv.value, kv.lease) {
                KeyLock::Held(identity) => {
                    kv.value = identity.into();
                    return Ok(Some(vec![kv]));
                }
                KeyLock::Free => {}
                KeyLock::NotRecognized => is_known = false,
            }
        }
    }
    let election = format!("{NODE_ELECTIONS}{name}");
    for other in [Some(election.as_str()), name.strip_suffix('/')]
        .into_iter()
        .flatten()
    {
        let queued = unless_denied(etcd.all(below(other), 0).await)?;
        if is_queue(&queued, other) {
            return Ok(Some(queued));
        }
        is_known &= queued.is_empty();
    }
    if is_denied {
        say!(err: "warning: not permitted to read all keys that other libraries use for {}, so their locks are not shown",
            escaped(name));
    }
    Ok(is_known.then(Vec::new))
}

/// The status code does not tell a rate limit from a full store, so this reads the message.
pub(super) fn is_rate_limit(failure: &Failure) -> bool {
    let signs = ["send fewer or smaller requests", "too many requests"];
    signs.iter().any(|sign| failure.message.contains(sign))
}

/// Returns true if the server does not have the method.
pub(super) fn is_unimplemented(failure: &Failure) -> bool {
    failure.message.ends_with(UNIMPLEMENTED)
}

fn host_and_port(address: &str) -> (&str, Option<u16>) {
    let parts = address
        .rsplit_once(':')
        .and_then(|(host, port)| Some((host, Some(port.parse().ok()?))));
    parts.unwrap_or((address, None))
}

async fn connect(url: &str, options: &Options) -> Result<Client, Failure> {
    let (tls, address) = match (url.split_once("://"), &options.tls) {
        (Some(("http", address)), _) => (None, address),
        (Some(("https", _)), None) => {
            bail!(Usage: "{url} requires TLS: pass the CA certificate with --ca")
        }
        (Some(("https", address)), tls) => (tls.as_ref(), address),
        (Some(_), _) => bail!(Usage: "{url}: expected http://HOST:PORT or https://HOST:PORT"),
        (None, tls) => (tls.as_ref(), url),
    };
    let (host, port) = host_and_port(address);
    let address = format!("{host}:{}", port.unwrap_or(PORT));
    let tls = tls.map(|tls| tls.for_rustls());
    let has_certificate = tls
        .as_ref()
        .is_some_and(|(config, _)| config.client_auth_cert_resolver.has_certs());
    let mut client = match Client::connect(&address, tls).await {
        Ok(client) => client,
        Err(error) if is_certificate_rejected(&error) => {
            bail!(Denied: "{url}: {}", client_certificate::rejection(has_certificate))
        }
        Err(error) => return Err(Failure::new(Exit::Unavailable, error)),
    };
    if let Some((_, proof)) = options
        .auth
        .iter()
        .find(|(scheme, _)| scheme == ETCD_SCHEME)
    {
        let (user, password) = proof.split_once(':').unwrap_or((proof, ""));
        client
            .log_in(user, password)
            .await
            .map_err(|status| Failure::from(&status))?;
    }
    Ok(client)
}

impl From<&Status> for Failure {
    fn from(status: &Status) -> Self {
        let text = escaped(status.message().trim_start_matches("quorate: "));
        let is_of_login =
            text.contains("user name is empty") || text.contains("authentication failed");
        match status.code() {
            Code::PermissionDenied | Code::Unauthenticated => failure!(Denied: "{text}"),
            _ if is_of_login => {
                failure!(Denied: "{text}: authenticate with --auth etcd:user:password")
            }
            Code::InvalidArgument => failure!(Usage: "{text}"),
            Code::NotFound => failure!(NotFound: "{text}"),
            Code::OutOfRange | Code::FailedPrecondition => failure!(Conflict: "{text}"),
            Code::Unavailable => failure!(Unavailable: "{text}"),
            // What a lost connection, or another protocol, comes as.
            Code::Cancelled | Code::Unknown | Code::Internal => {
                failure!(Unavailable: "{text} (check that this is the etcd port, that the TLS settings match, and that \
                    the server is serving)")
            }
            Code::Unimplemented => {
                failure!(Usage: "{text}: {UNIMPLEMENTED}")
            }
            _ => failure!(Other: "{text}"),
        }
    }
}
