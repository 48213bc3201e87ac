//! Tests of configuration files as editors, templates and operators save them.
//!
//! Variation | Source | Result
//! ---|---|---
//! byte order mark, CR LF | Notepad, PowerShell | read
//! UTF-16 with a byte order mark | PowerShell's `>`, Notepad's Unicode | read
//! UTF-16 without one | `iconv` | rejected, naming the conversion
//! Latin-1 | older editors | ignored in comments; elsewhere rejected, naming the line and the conversion
//! UTF-16 appended to another encoding | PowerShell's `>>` | rejected, naming the line
//! NUL bytes | a crash | rejected, naming the line
//! `.txt` at the end of the name | Notepad | rejected, naming the file that exists
//! quotes around a value | Helm, Ansible, Docker's `--env-file` | read
//! quotes around a key or a whole line | JSON, spreadsheets | read, with a warning
//! `6e+07` | Helm | rejected, showing the number in full
//! `True` | Ansible | read
//! `#` after a value | operators | cut from numbers, switches, hosts, paths; rejected in secrets
//! `datadir` | operators | `dataDir`, with a warning; ignored for keys that grant access
//! `data_dir`, `dataDir;/x`, `export dataDir=/x` | operators | warning; named if `dataDir` is unset
//! `C:\data` | Windows users | ZooKeeper's meaning, with a warning
//! `${DATA}`, `{{ data }}`, `~/data` | unexpanded templates | ZooKeeper's meaning, with a warning

use super::*;

fn utf_16(text: &str, mark: &str, bytes: fn(u16) -> [u8; 2]) -> Vec<u8> {
    let text = format!("{mark}{text}");
    text.encode_utf16().flat_map(bytes).collect()
}

/// Returns `text` in each encoding that Windows and its editors use, except for code pages.
fn encodings(text: &str) -> Vec<Vec<u8>> {
    vec![
        text.as_bytes().to_vec(),
        format!("\u{feff}{text}").into_bytes(),
        utf_16(text, "\u{feff}", u16::to_le_bytes),
        utf_16(text, "\u{feff}", u16::to_be_bytes),
    ]
}

#[test]
fn config_dynamic_and_myid_files_load_in_every_encoding_and_line_ending() {
    for end in ["\n", "\r\n"] {
        let text = |text: &str| encodings(&text.replace('\n', end));
        let files = Files::raw(b"");
        let main = format!(
            "# dépôt\ndataDir={}\ninitLimit=10\nsyncLimit=5\ndynamicConfigFile={}\n",
            files.path("städte").display(),
            files.path("dynamic").display()
        );
        let members = "server.1=a:1:2;2199\nserver.2=b:1:2;2199\nserver.3=c:1:2;2199\n";
        let all = text(&main).into_iter().zip(text(members)).zip(text("3\n"));
        for ((main, members), my_id) in all {
            files.write("zoo.cfg", &main);
            files.write("dynamic", &members);
            files.write("städte/myid", &my_id);
            let config = files.config();
            assert_eq!(config.server_id, 3, "{main:?}");
            assert_eq!(config.members.len(), 3, "{main:?}");
            assert_eq!(config.data_dir, files.path("städte"));
        }
    }
}

#[test]
fn utf_16_without_a_byte_order_mark_is_rejected_with_the_conversion() {
    for order in [u16::to_le_bytes, u16::to_be_bytes] {
        let bytes = utf_16("# comment\ndataDir=/d\nclientPort=1\n", "", order);
        names(&Files::raw(&bytes).error(), &["zoo.cfg:1: ", "iconv"]);
    }
}

#[test]
fn invalid_utf_8_in_a_comment_is_ignored() {
    let text = b"# d\xe9p\xf4t \xe4\ndataDir=/d/st\xc3\xa4dte\n! \xff\nclientPort=1\ntickTime=700 # f\xfcr\n";
    let config = Files::raw(text).config();
    assert_eq!(config.data_dir, PathBuf::from("/d/städte"));
    assert_eq!(config.tick_ms, 700);
}

#[test]
fn invalid_utf_8_in_a_key_or_value_is_rejected_with_the_line_and_the_conversion() {
    let lines: [&[u8]; 7] = [
        b"dataLogDir=/st\xe4dte",
        b"dataLogDir=/d/\\\n  st\xe4dte",
        // In a path or password, this may be part of the value.
        b"dataLogDir=/d # f\xfcr",
        b"ssl.keyStore.password=hush # f\xfcr",
        b"ssl.keyStore.password=hush\xe4",
        b"tickTime\xa0=700",
        b"unknown=\xe4",
    ];
    for line in lines {
        let error = Files::raw(&[b"# \xe4\ndataDir=/d\nclientPort=1\n", line].concat()).error();
        names(&error, &["zoo.cfg:4: ", "iconv"]);
        assert!(!error.contains("hush"), "{error}");
    }
}

#[test]
fn mixed_encodings_are_rejected_with_the_line_where_the_second_begins() {
    let files = Files::with("");
    let mut bytes = fs::read(files.path("zoo.cfg")).unwrap();
    bytes.extend(utf_16("tickTime=2000\r\n", "", u16::to_le_bytes));
    files.write("zoo.cfg", &bytes);
    let error = files.error();
    names(&error, &["zoo.cfg:3: ", "NUL"]);
    assert!(
        error.contains("UTF-16") && error.contains("UTF-8"),
        "{error}"
    );

    for appended in ["clientPort=1\n", "clientPort=12\n"] {
        for order in [u16::to_le_bytes, u16::to_be_bytes] {
            let mut bytes = utf_16("dataDir=/d\n", "\u{feff}", order);
            bytes.extend(appended.bytes());
            names(&Files::raw(&bytes).error(), &["zoo.cfg:2: ", "UTF-16"]);
        }
    }

    files.write("zoo.cfg", b"dataDir=d\nclientPort=1\n");
    files.write("data/myid", b"\0\0");
    files.write(
        "zoo.cfg",
        format!("dataDir={}\nclientPort=1", files.path("data").display()).as_bytes(),
    );
    names(&files.error(), &["data/myid: ", "NUL"]);
}

#[test]
fn error_names_a_file_with_an_added_txt_extension() {
    let files = Files::with("initLimit=1\nsyncLimit=1\nserver.1=a:1:2\nserver.2=b:1:2\n");
    files.write("data/myid.txt", b"1");
    has(&files.error(), "myid.txt");
    fs::rename(files.path("zoo.cfg"), files.path("zoo.cfg.txt")).unwrap();
    has(&files.error(), "zoo.cfg.txt");
}

#[test]
fn quotes_and_comments_around_a_value_are_stripped() {
    let values = [
        "700",
        "\"700\"",
        "'700'",
        "700 # ms",
        "700\t# ms",
        "\"700\" # \"ms\"",
        "700 // ms",
        "700;",
        "\"700\",",
    ];
    for value in values {
        let config = Files::with(&format!("tickTime={value}\n")).config();
        assert_eq!(config.tick_ms, 700, "{value}");
    }
    let files = Files::with(
        "clientPortAddress=\"127.0.0.2\" # inside\nenforceQuota=\"True\" # yes\npeerType='participant'\n\
         server.1=\"a:2888:3888;2181\"\nquorate.heartbeatMs= 60 #\u{a0}more\n",
    );
    let config = files.config();
    assert_eq!(config.client_address.to_string(), "127.0.0.2:2181");
    assert!(config.enforce_quota);
    assert_eq!(
        config.members[0].to_string(),
        "server.1=a:2888:3888:participant;0.0.0.0:2181"
    );
    assert_eq!(config.heartbeat_ms, 60);

    // ZooKeeper splits the line with Java's String.split, which drops empty parts at the end.
    let config = Files::with("server.1=a:2888:3888;\n").config();
    assert_eq!(config.members[0].client, None);

    // Docker's --env-file keeps quotes that a shell would remove.
    let variables = [
        flag("tickTime", "QUORATE_TICK_MS", "\"800\""),
        flag(
            "4lw.commands.whitelist",
            "QUORATE_FOUR_LETTER_WORDS",
            "\"*\"",
        ),
    ];
    let (config, warnings) = Config::load(None, &variables).unwrap();
    assert_eq!((config.tick_ms, warnings.len()), (800, 0));
    assert_eq!(config.four_letter_words, FourLetterWords::All);
}

#[test]
fn scientific_notation_is_rejected_with_the_full_number() {
    let error = Files::with("maxSessionTimeout=6e+07\n").error();
    names(
        &error,
        &["zoo.cfg:3: maxSessionTimeout: ", "\"6e+07\"", " 60000000"],
    );
    ends(&Files::with("tickTime=2000.0\n").error(), ": write 2000");
    ends(&Files::with("tickTime=6e+47\n").error(), " to 86400000");
}

#[test]
fn path_is_stripped_of_quotes_and_comments_unless_the_literal_path_exists() {
    let files = Files::raw(b"");
    let folder = files.path("a b").display().to_string();
    for value in [
        format!("\"{folder}\""),
        format!("{folder} # here"),
        format!("'{folder}';"),
    ] {
        let text = format!("clientPort=1\ndataDir={value}\n");
        files.write("zoo.cfg", text.as_bytes());
        let (config, warnings) = files.load().unwrap();
        assert_eq!(config.data_dir, files.path("a b"), "{value}");
        let warnings = texts(&files, &warnings);
        assert_eq!(warnings.len(), 1);
        begins(&warnings[0], "zoo.cfg:2: dataDir: interpreted as a b: ");
    }
    // An existing directory with the literal name wins: ZooKeeper kept its data there.
    let written = format!("{folder} # here");
    fs::create_dir(&written).unwrap();
    files.write(
        "zoo.cfg",
        format!("clientPort=1\ndataDir={written}\n").as_bytes(),
    );
    let (config, warnings) = files.load().unwrap();
    assert_eq!(config.data_dir, PathBuf::from(written));
    assert_eq!(warnings.len(), 1);
}

#[test]
fn path_with_backslashes_or_unexpanded_variables_warns() {
    for (written, taken_as, why) in [
        ("C:\\zookeeper\\data", "C:zookeeperdata", "escape character"),
        ("/var\\log", "/varlog", "escape character"),
        ("/d/${DATA}", "/d/${DATA}", "not expanded"),
        ("{{ data }}", "{{ data }}", "not expanded"),
        ("~/data", "~/data", "not expanded"),
    ] {
        let files = Files::raw(format!("clientPort=1\ndataDir={written}\n").as_bytes());
        let (config, warnings) = files.load().unwrap();
        assert_eq!(config.data_dir, PathBuf::from(taken_as));
        let warning = warnings[0].to_string();
        assert!(
            warning.contains(taken_as) && warning.contains(why),
            "{warning}"
        );
    }
}

#[test]
fn key_in_another_letter_case_or_in_quotes_is_accepted_with_a_warning() {
    let files = Files::raw(
        b"datadir=/d\nCLIENTPORT=2182\nZookeeper.ticktime=700\n\"initLimit\": \"7\",\n\"maxCnxns=8\"\n\
          Server.1=a:1:2\n",
    );
    let (config, warnings) = files.load().unwrap();
    assert_eq!(config.data_dir, PathBuf::from("/d"));
    assert_eq!(config.client_address.port(), 2182);
    assert_eq!((config.tick_ms, config.init_limit_ticks), (700, 7));
    assert_eq!(config.connections_max, some(8));
    assert_eq!(config.members.len(), 1);
    let warnings = texts(&files, &warnings);
    assert_eq!(warnings.len(), 6, "{warnings:?}");
    names(&warnings[0], &["zoo.cfg:1: datadir: ", "dataDir"]);
}

#[test]
fn exact_key_takes_precedence_over_another_letter_case() {
    let files = Files::with("tickTime=700\nticktime=800\n");
    let (config, warnings) = files.load().unwrap();
    assert_eq!(config.tick_ms, 700);
    names(
        only(&texts(&files, &warnings)),
        &["zoo.cfg:4: ticktime: ", "tickTime"],
    );
}

/// ZooKeeper ignores such lines, so correcting them would grant access that it denied.
#[test]
fn settings_that_grant_access_apply_only_if_written_exactly() {
    let files = Files::with(
        "skipacl=yes\nreconfigenabled=true\n\
         digestauthenticationprovider.superdigest=super:c2VjcmV0\n",
    );
    let (config, warnings) = files.load().unwrap();
    assert!(!config.skip_acl && !config.reconfig_enabled && config.super_digest.is_none());
    let warnings = texts(&files, &warnings);
    names(&warnings[0], &["zoo.cfg:3: skipacl: ", "skipACL"]);
    assert_eq!(warnings.len(), 3);
    assert!(!warnings.concat().contains("c2VjcmV0"));

    let key = "DigestAuthenticationProvider.superDigest";
    let warnings = Files::with(&format!("{key}=\"super:c2VjcmV0\"\n")).warnings();
    ends(&warnings[0], "remove them");
    assert!(!warnings.concat().contains("c2VjcmV0"));
    let error = Files::with("skipACL=\"yes\"\n").error();
    ends(&error, "is neither yes nor no");
}

#[test]
fn whitelist_in_quotes_or_with_a_comment_allows_its_words() {
    for line in [
        "4lw.commands.whitelist=\"ruok, mntr\"",
        "4lw.commands.whitelist=ruok, mntr # for probes",
        "4LW.commands.whitelist=ruok, mntr",
    ] {
        let files = Files::with(&format!("{line}\n"));
        let (config, warnings) = files.load().unwrap();
        let words = config.four_letter_words;
        assert!(words.allows("ruok") && words.allows("mntr"), "{line}");
        assert_eq!(warnings.len(), 1, "{line}");
    }
    Files::with("4lw.commands.whitelist=ruok, mntr,\n").config();
}

#[test]
fn missing_key_error_names_the_line_that_seems_to_set_it() {
    for (text, place) in [
        "clientPort=1\ndata_dir=/d\n => zoo.cfg:2: data_dir: ",
        "clientPort=1\ndataDir;/d\n => zoo.cfg:2: dataDir;/d: this line mentions dataDir",
        "clientPort=1\nexport dataDir=/d\n => zoo.cfg:2: export: this line mentions dataDir",
        "dataDir=C:\\zk\\\nclientPort=1\n => zoo.cfg:1: dataDir: this line mentions clientPort",
        "dataDir=/d\nclientPortAddress=::1\n => zoo.cfg: clientPort is not set",
    ]
    .map(case)
    {
        let error = Files::raw(text.as_bytes()).error();
        begins(&error, place);
    }
}

#[test]
fn byte_order_marks_and_invisible_spaces_inside_a_file_are_ignored() {
    let config =
        Files::with("\u{feff}tickTime=700\n\u{feff}# comment\nmaxCnxns=\u{a0}8\u{200b}\n").config();
    assert_eq!((config.tick_ms, config.connections_max), (700, some(8)));
}

#[test]
fn setting_without_effect_warns_only_when_enabled() {
    assert_eq!(
        Files::with("enableEagerACLCheck=false\n").warnings().len(),
        0
    );
    let warnings = Files::with("enableEagerACLCheck=true\n").warnings();
    begins(&warnings[0], "zoo.cfg:3: enableEagerACLCheck: no effect: ");
}
