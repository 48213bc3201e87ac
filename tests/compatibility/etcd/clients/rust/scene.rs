//! Prints what the crate etcd-client is answered by the servers that the argument names.

use etcd_client::*;

fn show(kv: &KeyValue) -> String {
    let (key, value) = (kv.key().escape_ascii(), kv.value().escape_ascii());
    format!(
        "{key}={value} {} {} {}",
        kv.create_revision(),
        kv.mod_revision(),
        kv.version()
    )
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Error> {
    let endpoints = std::env::args().nth(1).expect("endpoints");
    let mut client = Client::connect(endpoints.split(',').collect::<Vec<_>>(), None).await?;
    for (key, value) in [("k/a", "1"), ("k/b", "2"), ("k/a", "3")] {
        let put = client
            .put(key, value, Some(PutOptions::new().with_prev_key()))
            .await?;
        println!("put {:?}", put.prev_key().map(show));
    }
    let page = client
        .get("k/", Some(GetOptions::new().with_prefix().with_limit(1)))
        .await?;
    println!(
        "get {} {} {}",
        show(&page.kvs()[0]),
        page.count(),
        page.more()
    );
    for _ in 0..2 {
        let txn = Txn::new().when([Compare::value("k/a", CompareOp::Equal, "3")]);
        let txn = txn
            .and_then([TxnOp::put("k/a", "4", None)])
            .or_else([TxnOp::delete("k/b", None)]);
        println!("txn {}", client.txn(txn).await?.succeeded());
    }

    let lease = client
        .lease_grant(60, Some(LeaseGrantOptions::new().with_id(7)))
        .await?
        .id();
    client
        .put("k/leased", "5", Some(PutOptions::new().with_lease(lease)))
        .await?;
    let (mut keeper, mut answers) = client.lease_keep_alive(lease).await?;
    keeper.keep_alive().await?;
    println!(
        "kept {:?}",
        answers.message().await?.map(|answer| answer.ttl())
    );
    let lock = client
        .lock("lock", Some(LockOptions::new().with_lease(lease)))
        .await?;
    println!("lock {}", lock.key().escape_ascii());
    client.unlock(lock.key()).await?;
    let won = client.campaign("election", "first", lease).await?;
    let mut leaders = client.observe("election").await?;
    println!(
        "leader {}",
        show(leaders.message().await?.unwrap().kv().unwrap())
    );
    client
        .proclaim(
            "second",
            Some(ProclaimOptions::new().with_leader(won.leader().unwrap().clone())),
        )
        .await?;
    println!(
        "leader {}",
        show(leaders.message().await?.unwrap().kv().unwrap())
    );
    client.lease_revoke(lease).await?;
    println!("leader {}", client.leader("election").await.unwrap_err());

    let mut watch = client
        .watch(
            "k/",
            Some(WatchOptions::new().with_prefix().with_start_revision(1)),
        )
        .await?;
    let mut events = Vec::new();
    while events.len() < 7 {
        events.extend_from_slice(watch.message().await?.unwrap().events());
    }
    for event in events {
        println!(
            "event {:?} {}",
            event.event_type(),
            show(event.kv().unwrap())
        );
    }
    client.compact(4, None).await?;
    println!(
        "old {}",
        client
            .get("k/a", Some(GetOptions::new().with_revision(2)))
            .await
            .unwrap_err()
    );
    Ok(())
}
