//! The lock of go-zookeeper 1.0.4, as its `Lock` does it, on our client.
//!
//! Names are `_c_<32 hex digits>-lock-<10 digits>`. Every child is a contender: its number is what
//! follows the last `lock-`, else the last `__`, and one without a number makes the lock fail. What
//! was created before that stays until the session ends.

use std::future::pending;

use std::sync::atomic::{AtomicU64, Ordering};

use quorate_client::{Client, Reason};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::contender::{Enter, Inside};

pub(super) fn lock(client: &Client, path: &str) -> Enter {
    let (client, path) = (client.clone(), path.to_owned());
    Box::new(move || {
        let (client, path) = (client.clone(), path.clone());
        Box::pin(async move {
            let own = enter(&client, &path).await?;
            Ok(Inside {
                stopped: Box::pin(pending()),
                leave: Box::pin(async move {
                    let deleted = client.delete(&own).await;
                    deleted.map_err(|error| error.to_string())
                }),
            })
        })
    })
}

fn number(name: &str) -> Result<i64, String> {
    let tail = if name.contains("lock-") {
        name.rsplit("lock-").next()
    } else {
        name.rsplit("__").next()
    };
    let tail = tail.unwrap_or(name);
    tail.parse()
        .map_err(|_| format!("strconv.Atoi: parsing {tail:?}"))
}

/// Waits until nobody is before it; the path of its znode.
async fn enter(client: &Client, path: &str) -> Result<String, String> {
    // Unique, and unrelated to the order of arrival, like the random GUID of the Go client.
    static ENTERED: AtomicU64 = AtomicU64::new(0);
    let guid: u128 = StdRng::seed_from_u64(ENTERED.fetch_add(1, Ordering::Relaxed)).random();
    let prefix = format!("{path}/_c_{guid:032x}-lock-");
    let created = client.create(&prefix, "").ephemeral().sequential();
    let own = created.await.map_err(|error| error.to_string())?.path;
    let mine = number(&own)?;
    loop {
        let children = client.children(path).await;
        let (children, _) = children.map_err(|error| error.to_string())?;
        let numbered = children.iter().map(|child| Ok((number(child)?, child)));
        let numbered: Vec<(i64, &String)> = numbered.collect::<Result<_, String>>()?;
        let before = numbered.iter().filter(|(its, _)| *its < mine).max();
        let Some((_, before)) = before else {
            return Ok(own);
        };
        match client.get(&format!("{path}/{before}")).watch().await {
            Ok((_, watcher)) => drop(watcher.await),
            Err(error) if error.is(Reason::NoNode) => {}
            Err(error) => return Err(error.to_string()),
        }
    }
}

#[test]
fn numbers_are_read_as_go_zookeeper_reads_them() {
    for (name, expected) in [
        ("_c_0123456789abcdef0123456789abcdef-lock-0000000007", Ok(7)),
        ("0123456789abcdef0123456789abcdef__lock__0000000012", Ok(12)),
        ("a-lock-b__lock__0000000001", Err(())),
        ("x-72057594037927936-0000000000", Err(())),
        ("record", Err(())),
    ] {
        assert_eq!(number(name).map_err(drop), expected, "{name}");
    }
}
