//! The client crate at a server of each product: Apache ZooKeeper and Quorate.

use std::sync::Arc;
use std::time::Duration;

use quorate_client::{Client, ClientBuilder};

use crate::proxy::Proxy;
use crate::subjects::{Server, Settings, each_product, each_product_shared};
use crate::this_test;

/// Far more than any script takes, on a machine with much else to do.
const LIMIT: Duration = Duration::from_secs(400);

/// A server, and how to get a client of it.
pub struct Scene {
    pub server: Arc<Server>,
    /// What the clients' paths are below.
    root: String,
}

impl Scene {
    pub fn connect_string(&self) -> String {
        format!("{}{}", self.server.address(), self.root)
    }

    pub fn builder(&self) -> ClientBuilder {
        Client::builder(&self.connect_string()).create_chroot(true)
    }

    pub async fn client(&self) -> Client {
        self.builder().connect().await.unwrap()
    }

    /// A client whose connection can be cut.
    pub async fn client_behind_proxy(&self) -> (Client, Proxy) {
        let proxy = Proxy::start(self.server.address()).unwrap();
        let builder = Client::builder(&format!("{}{}", proxy.address(), self.root));
        (builder.create_chroot(true).connect().await.unwrap(), proxy)
    }
}

/// Plays a script against each product, on a server that others use as well, in a part of the tree of
/// its own.
pub fn against_both<F: Future<Output = ()>>(script: impl Fn(Scene) -> F) {
    each_product_shared(|server| {
        let root = format!("/{}", this_test::name());
        play(&script, Scene { server, root });
    });
}

/// Plays a script against each product, on a server that nobody else uses.
pub fn against_both_alone<F: Future<Output = ()>>(
    settings: &Settings,
    script: impl Fn(Scene) -> F,
) {
    each_product(settings, |server| {
        let (server, root) = (Arc::new(server), String::new());
        play(&script, Scene { server, root });
    });
}

fn play<F: Future<Output = ()>>(script: &impl Fn(Scene) -> F, scene: Scene) {
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(2)
        .enable_all()
        .build();
    runtime.unwrap().block_on(async {
        let played = tokio::time::timeout(LIMIT, script(scene)).await;
        played.expect("it goes on for too long");
    });
}
