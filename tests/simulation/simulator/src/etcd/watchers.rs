//! Clients that watch, and go on at another server from where they were.

use std::time::Duration;

use quorate_etcd::client::{Client, Status};
use quorate_etcd::wire::{WatchCreateRequest, WatchRequest, WatchResponse};
use tokio::sync::watch::Sender;
use tokio::time::{sleep, timeout};

use super::User;
use super::clients::draw_keys;

/// Watches until it is dropped. `next` is the first revision that it has not heard of; 0 before it has begun.
pub(super) async fn run(mut user: User, next: Sender<i64>) {
    loop {
        let client = user.connect().await;
        let (key, range_end) = draw_keys(&mut user.dice);
        // Now and then from the past, which may be compacted.
        let back = user.dice.below(30).cast_signed() * i64::from(user.dice.permille(300));
        next.send_modify(|next| *next = (*next - back).max(2.min(*next)));
        let watch = WatchCreateRequest {
            key,
            range_end,
            start_revision: *next.borrow(),
            progress_notify: true,
            prev_kv: user.dice.permille(500),
            ..WatchCreateRequest::default()
        };
        let stay = user.dice.millis(1_000, 30_000);
        timeout(stay, follow(&mut user, &client, &watch, &next))
            .await
            .ok();
    }
}

async fn follow(
    user: &mut User,
    client: &Client,
    watch: &WatchCreateRequest,
    next: &Sender<i64>,
) -> Result<(), Status> {
    // Asked at once, so that the answer could overtake the events of the past.
    let requests = [
        WatchRequest {
            create_request: Some(watch.clone()),
            ..WatchRequest::default()
        },
        WatchRequest {
            progress_request: Some(Default::default()),
            ..WatchRequest::default()
        },
    ];
    let mut stream = client
        .converse("/etcdserverpb.Watch/Watch", &requests)
        .await?;
    loop {
        let told: WatchResponse = stream.next().await?;
        let revision = told.header.as_ref().map_or(0, |header| header.revision);
        if told.created {
            if watch.start_revision == 0 {
                next.send_replace(revision + 1);
            }
            continue;
        }
        user.ledger.on_events(watch, *next.borrow(), &told);
        if told.canceled {
            next.send_replace(told.compact_revision);
            return Ok(());
        }
        next.send_replace(revision + 1);
        if user.dice.permille(30) {
            sleep(Duration::from_secs(5)).await;
        }
    }
}
