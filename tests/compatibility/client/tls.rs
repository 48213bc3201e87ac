//! TLS and x509.

use std::time::Duration;

use quorate_client::{AclEntry, Client, ConnectError, Perms, Reason, TlsOptions};
use quorate_ports::reserve_port;
use quorate_tests::certificates::Authority;
use quorate_tests::prerequisites::{Need, require};
use quorate_tests::subjects::{Server, Settings, each_product, servers};

#[test]
fn a_certificate_proves_who_we_are() {
    require(&[Need::Jars(&["zookeeper", "slf4j-simple", "netty-codec"])]);
    // They would all be told of the same port for TLS. One will do.
    if servers() > 1 {
        return;
    }
    let folder = tempfile::tempdir().unwrap();
    let authority = Authority::new(folder.path(), "ca");
    let foreign = Authority::new(folder.path(), "foreign");
    let file = |name: &str| folder.path().join(name).display().to_string();
    for name in ["server", "worker"] {
        authority.issue(name, &["127.0.0.1"], file(&format!("{name}.pem")).as_ref());
    }
    let port = reserve_port();
    let apache = |class: &str| format!("org.apache.zookeeper.server.{class}");
    let settings = Settings::default()
        .with("secureClientPort", &port.to_string())
        .with("serverCnxnFactory", &apache("NettyServerCnxnFactory"))
        .with("ssl.keyStore.location", &file("server.pem"))
        .with("ssl.keyStore.type", "PEM")
        .with("ssl.trustStore.location", &file("ca.pem"))
        .with("ssl.trustStore.type", "PEM")
        .with(
            "authProvider.x509",
            &apache("auth.X509AuthenticationProvider"),
        );
    let address = format!("127.0.0.1:{port}");
    each_product(&settings, |server| {
        prove(&server, &address, &file, &foreign);
    });
}

fn prove(server: &Server, address: &str, file: &dyn Fn(&str) -> String, foreign: &Authority) {
    let runtime = tokio::runtime::Runtime::new().unwrap();
    runtime.block_on(async {
        let own = file("worker.pem");
        let options = TlsOptions::from_files(file("ca.pem"));
        let options = options.client_files(&own, &own).build().unwrap();
        let worker = Client::builder(address).tls(options);
        let worker = worker.connect().await.unwrap();
        let who = worker.who_am_i().await.unwrap();
        let expected = ("x509".to_owned(), "CN=worker".to_owned());
        assert!(who.contains(&expected), "{who:?}");
        let mine = [AclEntry::new(Perms::ALL, "x509", "CN=worker")];
        worker.create("/mine", b"x").acl(mine).await.unwrap();
        let server = server.address().to_string();
        let plain = Client::connect(&server).await.unwrap();
        assert!(plain.get("/mine").await.unwrap_err().is(Reason::NoAuth));
        assert_eq!(&worker.get("/mine").await.unwrap().0[..], b"x");

        let distrustful = TlsOptions::from_files(foreign.certificate()).build();
        let refused = Client::builder(address)
            .connect_timeout(Duration::from_secs(2))
            .tls(distrustful.unwrap())
            .connect()
            .await;
        let is_refused = matches!(refused, Err(ConnectError::NoServer { .. }));
        assert!(is_refused, "{refused:?}");
    });
}
