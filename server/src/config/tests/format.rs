//! The file's format, and files without it.

use super::*;
use crate::config::properties::FILE_BYTES_MAX;

#[test]
fn one_configuration_may_be_written_in_many_ways() {
    let variants: &[&[u8]] = &[
        b"dataDir=/d\nclientPort=2182\ntickTime=700\n",
        b"dataDir=/d\nclientPort=2182\ntickTime=700",
        b"dataDir=/d\r\nclientPort=2182\r\ntickTime=700\r\n",
        b"dataDir=/d\rclientPort=2182\rtickTime=700\r",
        b"dataDir = /d\nclientPort : 2182\ntickTime 700\n",
        b"  \t dataDir=/d   \n\n\n clientPort=2182\t\n\x0ctickTime=700 \n",
        b"# c\n! c\n   # c\ndataDir=/d\nclientPort=2182\n#tickTime=1\ntickTime=700\n",
        b"dataDir=/d\nclientPort=\\\n    2182\ntick\\\n  Time=7\\\n00\n",
        b"dataDir=/d\r\nclientPort=\\\r\n    2182\r\ntickTime=7\\\r\n00\r\n",
        b"\xef\xbb\xbfdataDir=/d\nclientPort=2182\ntickTime=700\n",
        b"data\\u0044ir=/\\u0064\nclientPort=\\u0032182\ntick\\Time=700\n",
        b"# comment of C:\\users, in windows' spelling \\\ndataDir=/d\nclientPort=2182\ntickTime=700\n",
        b"dataDir=/d\nclientPort=2182\ntickTime=700\\",
        b"tickTime=+700\nclientPort=002182\ndataDir=/d\n",
    ];
    for variant in variants {
        let shown = String::from_utf8_lossy(variant);
        let config = Files::raw(variant).config();
        assert_eq!(config.data_dir, PathBuf::from("/d"), "{shown:?}");
        assert_eq!(config.client_address.port(), 2182, "{shown:?}");
        assert_eq!(config.tick_ms, 700, "{shown:?}");
    }
}

#[test]
fn a_path_is_read_as_utf_8() {
    let path = |bytes: &[u8]| {
        let files = Files::raw(&[b"clientPort=1\ndataDir=/d/", bytes, b"\n"].concat());
        files.config().data_dir
    };
    assert_eq!(
        path("städte/東京/🦀".as_bytes()),
        PathBuf::from("/d/städte/東京/🦀")
    );
    assert_eq!(path(b"st\\u00e4dte"), PathBuf::from("/d/städte"));
    assert_eq!(
        path(b"with blanks = and #"),
        PathBuf::from("/d/with blanks = and #")
    );
}

#[test]
fn a_continued_line_is_no_comment_whatever_it_begins_with() {
    let config = Files::raw(b"clientPort=1\ndataDir=/d/\\\n  #x\\\\\n# \\\nsnapCount=9\n").config();
    assert_eq!(config.data_dir, PathBuf::from("/d/#x\\"));
    assert_eq!(config.snapshot_entries, 9);
}

#[test]
fn the_last_of_several_lines_counts_and_the_others_are_named() {
    let files = Files::with("tickTime=bad\nzookeeper.tickTime=20\n# c\ntickTime=30\n");
    assert_eq!(
        files.notes(),
        ["zoo.cfg:3: tickTime", "zoo.cfg:4: zookeeper.tickTime"]
            .map(|place| (place.to_owned(), Note::Duplicate { later_line: 6 }))
    );
    assert_eq!(files.load().unwrap().0.tick_ms, 30);
}

#[test]
fn unknown_keys_are_named_one_by_one_without_their_values() {
    let files = Files::with("tikcTime=1\n\nfoo.bar : hush\nodd\\nkey=1\n=x\n");
    assert_eq!(
        files.notes(),
        [
            (
                "zoo.cfg:3: tikcTime",
                Note::MisspeltKey { meant: "tickTime" }
            ),
            ("zoo.cfg:5: foo.bar", Note::UnknownKey),
            ("zoo.cfg:6: odd\\nkey", Note::UnknownKey),
            ("zoo.cfg:7: ", Note::UnknownKey)
        ]
        .map(|(place, note)| (place.to_owned(), note))
    );
    assert!(!files.warnings().concat().contains("hush"));
}

#[test]
fn keys_without_effect_are_accepted_with_the_reason() {
    let files = Files::with(
        "localSessionsEnabled=true\ncommitLogCount=500\nssl.sslProvider=OPENSSL\n\
         nio.numWorkerThreads=4\nzookeeper.commitProcessor.numWorkerThreads=4\n\
         authProvider.1=org.example.Auth\n",
    );
    let notes = files.notes();
    assert_eq!(notes.len(), 6);
    for (line, (place, note)) in notes.iter().enumerate() {
        begins(place, &format!("zoo.cfg:{}: ", line + 3));
        assert!(matches!(note, Note::NoEffect(_)), "{note:?}");
    }
}

#[test]
fn line_numbers_point_to_where_an_entry_begins() {
    let files = Files::raw(
        b"\xef\xbb\xbf# \\u is fine in a comment\r\n\r\ndataDir=\\\r\n  /d\r\n! x\r\ntickTime=\\\r\n\\\r\n x\r\n",
    );
    names(&files.error(), &["zoo.cfg:6: tickTime: ", "\"x\""]);
}

#[test]
fn a_malformed_escape_is_reported_with_its_line() {
    let files = Files::with("tickTime=\\u12\n");
    names(&files.error(), &["zoo.cfg:3: ", "\\u"]);
}

#[test]
fn a_file_that_cannot_be_read_is_named() {
    let files = Files::with("");
    let load = |path: PathBuf| Config::load(Some(&path), &[]).unwrap_err();
    let missing = load(files.path("nowhere.cfg"));
    assert!(
        matches!(missing, ConfigError::Unreadable { .. }),
        "{missing}"
    );
    names(&missing.to_string(), &["nowhere.cfg", "os error 2"]);
    let below_a_file = load(files.path("zoo.cfg/zoo.cfg"));
    assert!(matches!(below_a_file, ConfigError::Unreadable { .. }));
    let directory = load(files.dir.path().to_owned());
    assert!(matches!(directory, ConfigError::IsDirectory { .. }));
}

/// Even the superuser cannot read this file, as address 0 is not mapped.
#[cfg(target_os = "linux")]
#[test]
fn a_read_error_after_opening_is_reported() {
    let error = Config::load(Some(Path::new("/proc/self/mem")), &[]).unwrap_err();
    assert!(matches!(error, ConfigError::Unreadable { .. }), "{error}");
}

#[test]
fn a_file_is_read_up_to_a_bound() {
    let fits = usize::try_from(FILE_BYTES_MAX).unwrap();
    let mut text = b"dataDir=/d\nclientPort=1\n#".to_vec();
    text.resize(fits, b'x');
    Files::raw(&text).config();
    text.push(b'x');
    let error = Files::raw(&text).load().unwrap_err();
    assert!(matches!(error, ConfigError::TooLong { .. }), "{error}");
}

#[test]
fn an_empty_file_asks_for_the_data_directory() {
    let error = Files::raw(b"").load().unwrap_err();
    assert!(
        matches!(error, ConfigError::Missing { key: "dataDir", .. }),
        "{error}"
    );
    has(
        &Files::raw(b"\xff\xfe\x00\x01\n\x00").error(),
        "dataDir is not set",
    );
}
