//! A paged list, as the Kubernetes API server reads it: every page at the revision of the first.
//!
//! Each page is checked for its length, order, revisions, value sizes and the count of remaining keys.

use std::time::{Duration, Instant};

use anyhow::{Context as _, Result};
use quorate_etcd::wire::{RangeRequest, RangeResponse};
use tokio::time::timeout;

use super::channel::Channel;
use super::{RANGE, prefix_end, requests};
use crate::error::WrongAnswer;

/// The default page size of client-go and kubectl.
pub(crate) const PAGE_KEYS: u64 = 500;
/// The API server's default `--request-timeout`.
const LIST_TIMEOUT: Duration = Duration::from_secs(60);

/// What to list, and what the list must contain.
#[derive(Clone, Copy, Debug)]
pub(crate) struct List {
    pub(crate) prefix: &'static str,
    pub(crate) page_keys: u64,
    pub(crate) keys: u64,
    pub(crate) value_bytes: usize,
}

impl List {
    /// Reads all pages sequentially, and returns how long that took.
    pub(crate) async fn read(&self, channel: &Channel) -> Result<Duration> {
        let since = Instant::now();
        let read = timeout(LIST_TIMEOUT, self.read_pages(channel)).await;
        read.with_context(|| format!("a list took more than {LIST_TIMEOUT:?}"))??;
        Ok(since.elapsed())
    }

    async fn read_pages(&self, channel: &Channel) -> Result<()> {
        let mut page = RangeRequest {
            limit: self.page_keys.cast_signed(),
            ..requests::range(self.prefix.into(), prefix_end(self.prefix))
        };
        let mut remaining = self.keys;
        loop {
            let reply: RangeResponse = channel.call(RANGE, &page).await?;
            if page.revision == 0 {
                page.revision = reply.header.as_ref().map_or(0, |header| header.revision);
            }
            self.check(&page, &reply, remaining)?;
            let Some(last) = reply.kvs.last().filter(|_| reply.more) else {
                return Ok(());
            };
            remaining -= self.page_keys;
            page.key = [&last.key[..], b"\0"].concat().into();
        }
    }

    fn check(
        &self,
        page: &RangeRequest,
        reply: &RangeResponse,
        remaining: u64,
    ) -> Result<(), WrongAnswer> {
        let (found, range) = (&reply.kvs, &page.key..&page.range_end);
        let fault = if reply.count != remaining.cast_signed() {
            "a wrong count"
        } else if found.len() as u64 != remaining.min(self.page_keys) {
            "a wrong number of keys"
        } else if reply.more != (remaining > self.page_keys) {
            "a wrong `more` flag"
        } else if !found.is_sorted_by(|a, b| a.key < b.key) {
            "keys out of order"
        } else if found.iter().any(|kv| !range.contains(&&kv.key)) {
            "a key outside its range"
        } else if found.iter().any(|kv| kv.mod_revision > page.revision) {
            "a key from a later revision"
        } else if found.iter().any(|kv| kv.value.len() != self.value_bytes) {
            "a value of the wrong size"
        } else {
            return Ok(());
        };
        let prefix = self.prefix;
        Err(WrongAnswer(format!(
            "a page of {prefix} has {fault}, with {remaining} keys left"
        )))
    }
}

#[cfg(test)]
mod tests {
    use quorate_etcd::wire::KeyValue;

    use super::*;

    #[test]
    fn every_kind_of_wrong_page_is_rejected() {
        let list = List {
            prefix: "/p/",
            page_keys: 2,
            keys: 3,
            value_bytes: 1,
        };
        let page = RangeRequest {
            limit: 2,
            revision: 7,
            ..requests::range("/p/".into(), prefix_end("/p/"))
        };
        let version = |key: &'static str| KeyValue {
            key: key.into(),
            mod_revision: 7,
            value: "v".into(),
            ..KeyValue::default()
        };
        let right = RangeResponse {
            header: None,
            kvs: vec![version("/p/a"), version("/p/b")],
            more: true,
            count: 3,
        };
        list.check(&page, &right, 3).unwrap();
        let faults: [fn(&mut RangeResponse); 7] = [
            |reply| reply.count = 2,
            |reply| reply.kvs.truncate(1),
            |reply| reply.more = false,
            |reply| reply.kvs[1].key = "/p/a".into(),
            |reply| reply.kvs[1].key = "/q".into(),
            |reply| reply.kvs[0].mod_revision = 8,
            |reply| reply.kvs[0].value.clear(),
        ];
        for fault in faults {
            let mut wrong = right.clone();
            fault(&mut wrong);
            assert!(list.check(&page, &wrong, 3).is_err(), "{wrong:?}");
        }
    }
}
