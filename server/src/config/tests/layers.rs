//! Defaults, the file, the environment and flags.

use super::*;

#[test]
fn without_a_file_a_server_listens_on_loopback_only_and_keeps_its_data_beside_it() {
    let (config, warnings) = Config::load(None, &[]).unwrap();
    assert_eq!(warnings, Vec::new());
    assert_eq!(config.client_address.to_string(), "127.0.0.1:2181");
    assert_eq!(config.data_dir, PathBuf::from("quorate-data"));
    assert_eq!(config.log_dir, config.data_dir);
    assert_eq!(config.tick_ms, 2000);
    assert_eq!(
        (config.session_timeout_min_ms, config.session_timeout_max_ms),
        (4000, 40_000)
    );
    assert_eq!(config.server_id, 1);
    assert_eq!(config.this_member(), None);
}

#[test]
fn a_file_that_says_little_gets_zookeepers_defaults() {
    let files = Files::with("");
    let config = files.config();
    assert_eq!(config.client_address.to_string(), "0.0.0.0:2181");
    assert_eq!(config.data_dir, files.path("data"));
    assert_eq!(config.log_dir, files.path("data"));
    assert_eq!(config.tick_ms, 3000);
    assert_eq!(config.session_timeout_min_ms, 6000);
    assert_eq!(config.session_timeout_max_ms, 60_000);
    assert_eq!(config.connections_per_address_max, some(60));
    let with_etcd = Files::with("etcdPort=2379\n").config();
    assert_eq!(with_etcd.connections_per_address_max, some(20_000));
    assert_eq!(config.connections_max, None);
    assert_eq!(config.client_listen_backlog, None);
    assert_eq!(config.client_handshake_timeout_ms, 10_000);
    assert_eq!(config.frame_bytes_max, 0xfffff);
    assert_eq!(config.requests_outstanding_max, 16_384);
    assert_eq!(config.requests_per_connection_max, 4096);
    assert_eq!(config.log_segment_bytes, 65536 * 1024);
    assert_eq!(config.snapshot_entries, 1_000_000);
    assert_eq!(config.snapshot_log_bytes, Some(256 << 20));
    assert_eq!(config.snapshot_interval_ms, Some(86_400_000));
    assert_eq!(config.snapshots_kept, some(3));
    assert!(config.four_letter_words.allows("srvr"));
    assert!(!config.four_letter_words.allows("isro"));
    assert_eq!(config.super_digest, None);
    assert!(!config.skip_acl && !config.eager_acl_check && !config.enforce_quota);
    assert!(!config.read_only_mode_enabled && !config.reconfig_enabled);
    assert!(config.standalone_enabled && config.ttl_nodes_enabled);
    assert_eq!(config.container_check_interval_ms, 60_000);
    assert_eq!(config.container_deletes_per_minute_max, None);
    assert_eq!(config.container_never_used_ms, None);
}

#[test]
fn flags_beat_the_environment_and_both_beat_the_file() {
    let files = Files::with("tickTime=100\nmaxClientCnxns=5\nmaxCnxns=6\n");
    let overrides = [
        flag("tickTime", "QUORATE_TICK_MS", "200"),
        flag("maxClientCnxns", "QUORATE_CLIENT_CONNECTIONS_MAX", "7"),
        flag("tickTime", "--tick-ms", "300"),
    ];
    let (config, _) = Config::load(Some(&files.path("zoo.cfg")), &overrides).unwrap();
    assert_eq!(config.tick_ms, 300);
    assert_eq!(config.connections_per_address_max, some(7));
    assert_eq!(config.connections_max, some(6));
}

#[test]
fn flags_alone_make_a_whole_configuration() {
    let overrides = [
        flag("dataDir", "--data-dir", "/d"),
        flag("clientPort", "--client-port", "0"),
        flag("clientPortAddress", "--client-address", "::1"),
    ];
    let (config, _) = Config::load(None, &overrides).unwrap();
    assert_eq!(config.client_address.to_string(), "[::1]:0");
    assert_eq!(config.data_dir, PathBuf::from("/d"));
    assert_eq!(config.log_dir, PathBuf::from("/d"));
}

#[test]
fn a_port_from_a_flag_stays_on_loopback_without_a_file_and_opens_up_with_one() {
    let port = [flag("clientPort", "--client-port", "2999")];
    let (alone, _) = Config::load(None, &port).unwrap();
    assert_eq!(alone.client_address.to_string(), "127.0.0.1:2999");
    let files = Files::with("");
    let (with_file, _) = Config::load(Some(&files.path("zoo.cfg")), &port).unwrap();
    assert_eq!(with_file.client_address.to_string(), "0.0.0.0:2999");
}

#[test]
fn a_bad_flag_is_named_as_the_user_knows_it() {
    let error = Config::load(None, &[flag("tickTime", "--tick-ms", "soon")]).unwrap_err();
    names(&error.to_string(), &["--tick-ms: ", "\"soon\"", "86400000"]);
}

#[test]
fn any_key_may_carry_zookeepers_prefix() {
    let files = Files::raw(
        b"zookeeper.dataDir=/d\nzookeeper.clientPort=1\nzookeeper.4lw.commands.whitelist=*\n\
          zookeeper.snapCount=44\nzookeeper.extendedTypesEnabled=false\n",
    );
    let config = files.config();
    assert_eq!(config.four_letter_words, FourLetterWords::All);
    assert_eq!(config.snapshot_entries, 44);
    assert!(!config.ttl_nodes_enabled);
}
