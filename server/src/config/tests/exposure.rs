//! One client port that is protected while the other is open.

use super::*;

const STORES: &str = "ssl.keyStore.location=/k\nssl.trustStore.location=/t\n";

/// `lines` are separated by spaces.
fn file(lines: &str) -> Files {
    let has_tls = lines.contains("secureClientPort") || lines.contains("etcd.tls");
    let stores = if has_tls { STORES } else { "" };
    let lines = lines.replace(' ', "\n");
    Files::raw(format!("dataDir=/nowhere\n{stores}{lines}\n").as_bytes())
}

fn key_of(place: Place) -> String {
    match place {
        Place::Line { key, .. } => key,
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_port_that_is_less_protected_than_the_other_causes_a_warning() {
    const LOGIN: &str = "enforce.auth.enabled=true enforce.auth.schemes=digest";
    const OFF: &str = "quorate.zookeeperPortEnabled=false";
    #[rustfmt::skip]
    let cases: [(&str, &str, &[&str]); 14] = [
        ("clientPort=1", "etcdPort=3", &[]),
        ("clientPort=1 secureClientPort=2", "etcdPort=3", &[]),
        ("secureClientPort=2", "", &[]),
        ("secureClientPort=2", "etcdPort=3 etcd.tls=true", &[]),
        ("secureClientPort=2 ssl.clientAuth=want", "etcdPort=3 etcd.tls=true", &[]),
        (&format!("secureClientPort=2 {LOGIN}"), "etcdPort=3 etcd.tls=true", &[]),
        (OFF, "etcdPort=3 etcd.tls=true", &[]),
        ("secureClientPort=2", "etcdPort=3", &["etcdPort"]),
        ("secureClientPort=2 ssl.clientAuth=want", "etcdPort=3", &["etcdPort"]),
        (&format!("clientPort=1 {LOGIN}"), "etcdPort=3", &["etcdPort"]),
        (&format!("secureClientPort=2 ssl.clientAuth=want {LOGIN}"), "etcdPort=3 etcd.tls=true", &["etcdPort"]),
        ("clientPort=1", "etcdPort=3 etcd.tls=true", &["etcd.tls"]),
        ("clientPort=1 secureClientPort=2", "etcdPort=3 etcd.tls=true", &["etcd.tls"]),
        ("clientPort=1 client.portUnification=true", "etcdPort=3 etcd.tls=true", &["etcd.tls"]),
    ];
    for (zookeeper, etcd, expected) in cases {
        let (_, warnings) = file(&format!("{zookeeper} {etcd}")).load().unwrap();
        let keys: Vec<String> = warnings.into_iter().map(|it| key_of(it.place)).collect();
        assert_eq!(keys, expected, "{zookeeper} {etcd}");
    }
}

#[test]
fn both_ports_cannot_be_off() {
    match file("quorate.zookeeperPortEnabled=false").load() {
        Err(ConfigError::Invalid { place, .. }) => {
            assert_eq!(key_of(place), "quorate.zookeeperPortEnabled");
        }
        other => panic!("{other:?}"),
    }
}
