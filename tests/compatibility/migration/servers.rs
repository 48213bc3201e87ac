//! Three servers of Apache ZooKeeper's, how they end, and what goes on with their data.

use quorate_tests::ensemble::Ensemble;
use quorate_tests::process::Signal;
use quorate_tests::server::Product;
use quorate_tests::this_test::say;
use quorate_tests::tree::{Tree, assert_alike, of_server};

/// Of sessions that nobody keeps alive: longer than a test.
pub(crate) const SESSION_MS: i32 = 600_000;
/// How a server of ZooKeeper's ends that has more than its leader, and no log.
const CANNOT_TRUNCATE: i32 = 13;

/// Three servers that serve.
pub(crate) fn zookeeper() -> Ensemble {
    let ensemble = Ensemble::new(Product::ApacheZookeeper, 3, None).unwrap();
    let mut ensemble = ensemble
        .with("maxSessionTimeout", &SESSION_MS.to_string())
        // Sessions that begin with Quorate go on with ZooKeeper.
        .with("quorate.zookeeperSessionPasswords", "true");
    ensemble.start().unwrap();
    ensemble
}

/// Ends all servers that run.
pub(crate) fn end_all(ensemble: &mut Ensemble, signal: Signal) {
    let running = ensemble.awake();
    for id in &running {
        ensemble.signal(*id, signal).unwrap();
    }
    for id in running {
        ensemble.wait_exit(id).unwrap();
    }
}

/// Starts all servers as those of `product`, and waits until they serve.
pub(crate) fn start_all(ensemble: &mut Ensemble, before: Product, product: Product) {
    for id in ensemble.ids() {
        match (before, product) {
            (Product::Quorate, Product::ApacheZookeeper) => give_back(ensemble, id),
            _ => ensemble.set_product(id, product),
        }
    }
    if let Err(error) = ensemble.start() {
        // A last write that only one server had: ZooKeeper's ends when it comes after the others have agreed to
        // go on without that, and joins them when it is started again.
        let ended = ensemble.ids().into_iter().find(|id| {
            let status = ensemble.take_exit(*id);
            status.is_some_and(|status| status.code() == Some(CANNOT_TRUNCATE))
        });
        assert!(ended.is_some(), "{error}");
        assert_eq!(product, Product::ApacheZookeeper, "{error}");
        say("a server of ZooKeeper's has ended, and is started again");
        ensemble.start().unwrap();
    }
}

/// The next process of a stopped server is ZooKeeper's, and goes on with the data.
pub(crate) fn give_back(ensemble: &mut Ensemble, id: u64) {
    let done = ensemble.quorate(id, "export", &[]).unwrap();
    assert!(done.success, "server {id}: {}", done.stderr);
    ensemble.set_product(id, Product::ApacheZookeeper);
}

/// Fails unless all servers have these znodes, but for those that clients still write.
#[track_caller]
pub(crate) fn have(ensemble: &Ensemble, expected: &Tree) {
    let at_rest = |mut tree: Tree| {
        tree.retain(|path, _| !path.starts_with("/writes/") && path != "/zookeeper/config");
        tree
    };
    for (_, address) in ensemble.addresses() {
        assert_alike(&at_rest(of_server(address)), &at_rest(expected.clone()));
    }
}
