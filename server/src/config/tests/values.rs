//! Single values, and those that depend on each other.

use super::*;
use crate::config::check::preferred;

#[test]
fn bad_values_stop_the_server_with_file_line_and_key() {
    let table = [
        "tickTime=0 => 1 to 86400000",
        "tickTime=-5 => \"-5\"",
        "tickTime= => \"\"",
        "tickTime=2 000 => \"2 000\"",
        "tickTime=2000ms => \"2000ms\"",
        "tickTime=99999999999999999999999 => whole number",
        "tickTime=\u{0662}\u{0660} => whole number",
        "clientPort=0 => 1 to 65535",
        "admin.allowedHosts=https://a.example => \"https://a.example\"",
        "admin.allowedHosts=a.example, *.b.example => \"*.b.example\"",
        "clientPort=65536 => from 1 to 65535",
        "clientPortAddress=not a host => IP address",
        // This fails without asking a name server, as a label has at most 63 letters.
        "clientPortAddress=aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa.invalid => cannot be resolved",
        "dataDir= => empty",
        "dataLogDir=a\\u0000b => \"a\\0b\"",
        "minSessionTimeout=-2 => \"-2\"",
        "minSessionTimeout=0 => \"0\"",
        "maxSessionTimeout=2147483648 => \"2147483648\"",
        "maxClientCnxns=many => \"many\"",
        "maxCnxns=2147483648 => whole number",
        "globalOutstandingLimit=0 => from 1",
        "jute.maxbuffer=10 => from 1024",
        "jute.maxbuffer=0x => hexadecimal",
        "jute.maxbuffer=0xffffffff => from 1024 to 1073741824",
        "snapCount=-1 => whole number",
        "autopurge.purgeInterval=1w => hours",
        "autopurge.purgeInterval=h => hours",
        "skipACL=true => neither yes nor no",
        "enforceQuota=yes => neither true nor false",
        "extendedTypesEnabled= => neither true nor false",
        "electionAlg=0 => only algorithm 3",
        "peerType=boss => participant or observer",
        "forceSync=maybe => expected yes",
        "forceSync=no => fsync",
        "zookeeper.forceSync=No => fsync",
        "secureClientPort=2281 => ssl.keyStore.location",
        "client.portUnification=true => ssl.keyStore.location",
        "sslQuorum=true => ssl.quorum.keyStore.location",
        "portUnification=true => ssl.quorum.keyStore.location",
        "quorum.auth.enableSasl=true => not supported",
        "sessionRequireClientSASLAuth=true => with SASL",
        "enforce.auth.enabled=true => enforce.auth.schemes",
        "DigestAuthenticationProvider.enabled=no => neither true nor false",
        "DigestAuthenticationProvider.digestAlg=MD2 => SHA-256",
        "quorate.auditLogBytes=10 => from 65536",
        "group.1=1:x => expected server ids",
        "weight.1=x => whole number",
    ].map(case);
    for (line, reason) in table {
        let error = Files::with(&format!("# c\n{line}\n")).error();
        let key = line.split('=').next().unwrap();
        begins(&error, &format!("zoo.cfg:4: {key}: "));
        has(&error, reason);
        assert!(!error.contains('\n'), "{line}: {error}");
    }
}

#[test]
fn switches_that_ask_for_what_is_so_anyway_pass_without_a_word() {
    Files::with(
        "sslQuorum=false\nclient.portUnification=false\nsessionRequireClientSASLAuth=false\n\
         enforce.auth.enabled=false\nDigestAuthenticationProvider.enabled=true\n\
         DigestAuthenticationProvider.digestAlg=SHA1\nforceSync=true\n",
    )
    .config();
}

#[test]
fn a_client_port_must_be_given_by_someone() {
    let remedy = "clientPort is not set: clients need a port to connect to; add clientPort=2181";
    assert_eq!(
        Files::raw(b"dataDir=/d\n").error(),
        format!("zoo.cfg: {remedy}")
    );
    // ZooKeeper: "clientPortAddress is set but clientPort is not set".
    let address_only = Files::raw(b"dataDir=/d\nclientPortAddress=127.0.0.1\n");
    let error = address_only.error();
    has(&error, "clientPortAddress");
    has(&error, "clientPort=2181");
}

#[test]
fn a_host_name_is_resolved_once_at_start() {
    let config = Files::with("clientPortAddress=localhost\n").config();
    assert!(config.client_address.ip().is_loopback());
    let bracketed = Files::with("clientPortAddress=[::1]\n").config();
    assert_eq!(bracketed.client_address.to_string(), "[::1]:2181");
}

/// As in Java, where `java.net.preferIPv6Addresses` is false: `InetAddress.getByName` gives
/// 127.0.0.1 for a localhost that is also ::1, in any order.
#[test]
fn a_name_with_addresses_of_both_kinds_is_listened_on_at_the_one_java_takes() {
    let addresses = |list: &[&str]| list.iter().map(|a| a.parse().unwrap()).collect::<Vec<_>>();
    let chosen = |list| preferred(&addresses(list)).map(|address| address.to_string());
    assert_eq!(
        chosen(&["::1", "127.0.0.1", "127.0.0.2"]).unwrap(),
        "127.0.0.1"
    );
    assert_eq!(chosen(&["fe80::1", "::1"]).unwrap(), "fe80::1");
    assert_eq!(chosen(&[]), None);
}

#[test]
fn the_lowest_session_timeout_may_not_exceed_the_highest() {
    names(
        &Files::with("minSessionTimeout=5000\nmaxSessionTimeout=4999\n").error(),
        &[
            "5000 ms (zoo.cfg:3: minSessionTimeout)",
            "4999 ms (zoo.cfg:4: maxSessionTimeout)",
        ],
    );
    names(
        &Files::with("tickTime=100\nminSessionTimeout=5000\n").error(),
        &[
            "5000 ms (zoo.cfg:4: minSessionTimeout)",
            "2000 ms (maxSessionTimeout (default))",
        ],
    );
    let equal = Files::with("minSessionTimeout=5000\nmaxSessionTimeout=5000\n").config();
    assert_eq!(equal.session_timeout_min_ms, equal.session_timeout_max_ms);
}

#[test]
fn values_below_zookeepers_minimum_are_raised_with_a_warning() {
    let files = Files::with("autopurge.snapRetainCount=1\nsnapCount=1\npreAllocSize=100\n");
    let (config, warnings) = files.load().unwrap();
    assert_eq!(config.snapshots_kept, some(3));
    assert_eq!(config.snapshot_entries, 2);
    assert_eq!(config.log_segment_bytes, 1 << 20);
    assert_eq!(warnings.len(), 3);
    let expected = [
        ("zoo.cfg:3: autopurge.snapRetainCount", 3),
        ("zoo.cfg:4: snapCount", 2),
        ("zoo.cfg:5: preAllocSize", 1 << 20),
    ];
    for ((place, note), (line, value)) in files.notes().into_iter().zip(expected) {
        assert_eq!(place, line);
        assert!(
            matches!(note, Note::Adjusted { to, .. } if to == value),
            "{note:?}"
        );
    }
}

#[test]
fn snapshots_are_all_kept_only_when_that_is_asked_for() {
    let kept = |lines| Files::with(lines).config().snapshots_kept;
    assert_eq!(kept("autopurge.purgeInterval=0\n"), None);
    assert_eq!(
        kept("autopurge.purgeInterval=-1\nautopurge.snapRetainCount=5\n"),
        None
    );
    assert_eq!(kept("autopurge.purgeInterval=1\n"), some(3));
    assert_eq!(
        kept("autopurge.purgeInterval=12h\nautopurge.snapRetainCount=5\n"),
        some(5)
    );
}

#[test]
fn zero_and_less_take_a_bound_away() {
    let config = Files::with(
        "maxClientCnxns=-1\nmaxCnxns=0\nsnapSizeLimitInKb=-1\nclientPortListenBacklog=-1\n\
         znode.container.maxNeverUsedIntervalMs=0\n",
    )
    .config();
    assert_eq!(config.connections_per_address_max, None);
    assert_eq!(config.connections_max, None);
    assert_eq!(config.snapshot_log_bytes, None);
    assert_eq!(config.client_listen_backlog, None);
    assert_eq!(config.container_never_used_ms, None);
}

#[test]
fn bounds_in_bytes_hold_at_least_one_frame() {
    let grown = Files::with("jute.maxbuffer=100000000\n").config();
    assert_eq!(grown.request_bytes_outstanding_max, 400_000_000);
    assert_eq!(grown.outbox_bytes_max, 400_000_000);
    for key in ["quorate.outboxBytesMax", "quorate.requestBytesMax"] {
        let error = Files::with(&format!("jute.maxbuffer=5000\n{key}=4999\n")).error();
        begins(&error, &format!("zoo.cfg:4: {key}: "));
        names(&error, &["4999", "5000", "zoo.cfg:3: jute.maxbuffer"]);
        Files::with(&format!("jute.maxbuffer=5000\n{key}=5000\n")).config();
    }
}

/// ZooKeeper 3.9 enables them in FourLetterCommands.isEnabled, as `zkServer.sh status` and
/// read-only clients need them.
#[test]
fn srvr_is_always_answered_and_isro_in_read_only_mode() {
    let allowed = |lines: &str| {
        let words = Files::with(lines).config().four_letter_words;
        ["srvr", "isro", "ruok"].map(|word| words.allows(word))
    };
    assert_eq!(allowed(""), [true, false, false]);
    assert_eq!(
        allowed("4lw.commands.whitelist=ruok\n"),
        [true, false, true]
    );
    assert_eq!(allowed("4lw.commands.whitelist=\n"), [true, false, false]);
    let read_only = "readonlymode.enabled=true\n";
    assert_eq!(allowed(read_only), [true, true, false]);
    let listed = format!("{read_only}4lw.commands.whitelist=ruok\n");
    assert_eq!(allowed(&listed), [true, true, true]);
}

#[test]
fn a_star_anywhere_on_the_whitelist_allows_every_word() {
    let words = FourLetterWords::parse("ruok, *");
    assert!(words.allows("wchp"));
    let none = FourLetterWords::parse("  ,,");
    assert!(!none.allows("srvr") && !none.allows(""));
}

#[test]
fn the_super_digest_shows_nowhere() {
    let secret = "super:c2VjcmV0";
    let files = Files::with(&format!(
        "zookeeper.DigestAuthenticationProvider.superDigest={secret}\n"
    ));
    let config = files.config();
    assert_eq!(config.super_digest.as_ref().unwrap().expose(), secret);
    assert!(!format!("{config:?}").contains("c2VjcmV0"));

    for bad in ["c2VjcmV0", "super:", ":c2VjcmV0", "super:c2Vj cmV0"] {
        let key = "DigestAuthenticationProvider.superDigest";
        let error = Files::with(&format!("{key}={bad}\n")).load().unwrap_err();
        has(&error.to_string(), "expected user:base64");
        assert!(!format!("{error} {error:?}").contains("cmV0"), "{error:?}");
        let setting = flag(key, "QUORATE_SUPER_DIGEST", bad);
        assert!(!format!("{setting:?}").contains("cmV0"));
        let error = Config::load(None, &[setting]).unwrap_err();
        begins(&error.to_string(), "QUORATE_SUPER_DIGEST: ");
        assert!(!format!("{error} {error:?}").contains("cmV0"), "{error:?}");
    }
}
