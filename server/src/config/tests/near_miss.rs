//! Unknown keys that resemble a protective key.

use super::*;
use crate::config::keys;
use crate::config::near_miss::protective_keys;

#[test]
fn a_near_miss_of_a_protective_key_is_refused_without_its_value() {
    for (written, meant) in [
        ("enforce.auth.enable", "enforce.auth.enabled"),
        ("zookeeper.enforce.auth.enable", "enforce.auth.enabled"),
        ("zookeper.enforce.auth.enabled", "enforce.auth.enabled"),
        (
            "sessionRequireClientSaslAuht",
            "sessionRequireClientSASLAuth",
        ),
        ("quorum.auth.enableSasI", "quorum.auth.enableSasl"),
        ("ssl_quorum", "sslQuorum"),
        ("ssl.keyStore.pasword", "ssl.keyStore.password"),
        ("clientPortAdress", "clientPortAddress"),
        ("metricsProvider.httpHots", "metricsProvider.httpHost"),
        ("dataLogsDir", "dataLogDir"),
    ] {
        let error = Files::with(&format!("{written}=hush\n")).error();
        names(&error, &["zoo.cfg:3: ", written, meant]);
        assert!(!error.contains("hush"), "{error}");
    }
}

#[test]
fn a_near_miss_in_a_variable_is_refused_even_if_the_image_has_a_default() {
    for key in ["admin.serverAdress", "admin.serveraddress"] {
        let settings = [
            flag("admin.serverAddress", Override::IMAGE_ADDRESS, "0.0.0.0"),
            flag(key, "ZOO_CFG_EXTRA", "127.0.0.1"),
        ];
        let error = Config::load(None, &settings).unwrap_err().to_string();
        names(&error, &["ZOO_CFG_EXTRA", "admin.serverAddress"]);
    }
}

#[test]
fn a_near_miss_only_warns_if_any_source_sets_the_correct_key() {
    let files = Files::with("clientPortAdress=127.0.0.3\nclientPortAddress=127.0.0.2\n");
    let (config, warnings) = files.load().unwrap();
    assert_eq!(config.client_address.ip().to_string(), "127.0.0.2");
    assert_eq!(warnings.len(), 1);

    let files = Files::with("clientPortAdress=127.0.0.3\n");
    let flags = [flag("clientPortAddress", "--client-address", "127.0.0.2")];
    let (config, _) = Config::load(Some(&files.path("zoo.cfg")), &flags).unwrap();
    assert_eq!(config.client_address.ip().to_string(), "127.0.0.2");
}

/// Among them are real keys of ZooKeeper and ClickHouse Keeper.
#[test]
fn other_unknown_keys_only_warn() {
    let keys = "audit.enabled skipAcl snapCuont vendor.feature ssl.client.keyStore.location \
                client.secure sasl.client sasl.clientconfig kerberos.canonicalizeHostNames quorum.auth.learner.saslLoginContext \
                DigestAuthenticationProvider.superUser metricsProvider.numWorkerThreads superdigest tcp_port_secure \
                log_storage_path digest_enabled secure";
    for key in keys.split(' ') {
        let files = Files::with(&format!("{key}=true\n"));
        assert_eq!(files.warnings().len(), 1, "{key}");
    }
}

#[test]
fn every_key_for_tls_a_listen_address_or_a_directory_is_protective() {
    let marks = ["ssl", "secure", "https", "address", "dir"];
    for key in keys::known() {
        let lower = key.to_lowercase();
        let is_marked = marks.iter().any(|mark| lower.contains(mark));
        let is_unrelated = ["multiAddress.enabled", "metricsProvider.lockDirectories"];
        if is_marked && !is_unrelated.contains(&key) {
            assert!(protective_keys().any(|it| it == key), "{key}");
        }
    }
}
