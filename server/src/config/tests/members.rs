//! The members of an ensemble, and this server's own id.

use super::*;

#[test]
fn a_server_line_that_a_reconfig_could_not_repeat_is_refused() {
    for text in ["a,b:1:2", "server.,=a:2:38", "a=b:1:2", "a:1:2;b,c:3"] {
        assert!(Member::parse(1, text).is_err(), "{text}");
    }
}

#[test]
fn server_lines_are_understood_in_all_their_forms() {
    let table = [
        "a:2888:3888 => a:2888:3888:participant",
        "a:2888:3888:observer => a:2888:3888:observer",
        "a:2888:3888:PARTICIPANT => a:2888:3888:participant",
        "a:2888:3888;2181 => a:2888:3888:participant;0.0.0.0:2181",
        "a:2888:3888:observer;b:2181 => a:2888:3888:observer;b:2181",
        "a : 2888 : 3888 ; b : 2181 => a:2888:3888:participant;b:2181",
        "[::1]:2888:3888;[fe80::1]:2181 => [::1]:2888:3888:participant;[fe80::1]:2181",
        "10.0.0.1:1:65535;10.0.0.2:1 => 10.0.0.1:1:65535:participant;10.0.0.2:1",
        "a:1:2|b:3:4;5 => a:1:2:participant|b:3:4:participant;0.0.0.0:5",
        "a:1:2:observer|b:3:4:observer => a:1:2:observer|b:3:4:observer",
        // ZooKeeper writes the role once, after the last address, and reads it from any.
        "a:1:2|b:3:4:observer;5 => a:1:2:observer|b:3:4:observer;0.0.0.0:5",
        "a:1:2:observer|b:3:4 => a:1:2:observer|b:3:4:observer",
    ]
    .map(case);
    for (text, written) in table {
        let member = Member::parse(7, text).unwrap();
        assert_eq!(member.to_string(), format!("server.7={written}"), "{text}");
        assert_eq!(Member::parse(7, written), Ok(member), "{text}");
    }
    let bad = [
        "",
        "a",
        "a:1",
        "a:1:2:3:4",
        "a:1:2:boss",
        ":1:2",
        "a:0:2",
        "a:1:65536",
        "a:x:2",
        "a:1:-2",
        "a:1:2;x",
        "a:1:2;b:",
        "a:1:2;:1",
        "a:1:2;b:1:2",
        "a:1:2;1;x",
        "a:1:2;1;2;3",
        "[::1:1:2",
        "[a]:1:2",
        "[::1]",
        "[::1]1:2",
        "::1:1:2",
        "a:1:2|",
        "|a:1:2",
        "a:1:2:participant|b:1:2:observer",
        "a b:1:2",
        "a:1:2:participant:observer",
    ];
    for text in bad {
        assert!(Member::parse(1, text).is_err(), "{text}");
        let error = Files::with(&format!("server.1={text}\n")).error();
        begins(&error, "zoo.cfg:3: server.1: ");
    }
}

#[test]
fn a_lone_server_line_makes_a_standalone_server() {
    let files = Files::raw(b"dataDir=/nowhere\nserver.5=a:2888:3888;127.0.0.1:2190\n");
    let config = Config::load(Some(&files.path("zoo.cfg")), &[]).unwrap().0;
    assert_eq!(config.server_id, 5);
    assert_eq!(config.client_address.to_string(), "127.0.0.1:2190");
    let member = config.this_member().unwrap();
    assert_eq!(member.addresses[0].election_port, 3888);
    assert_eq!(member.role, Role::Participant);
}

#[test]
fn a_port_in_both_places_must_be_the_same_one() {
    let error = Files::with("server.1=a:1:2;2182\n").error();
    names(
        &error,
        &[
            "zoo.cfg:2: clientPort: ",
            "2181",
            "2182",
            "zoo.cfg:3: server.1",
        ],
    );
    Files::with("server.1=a:1:2;2181\n").config();
    let files = Files::with("server.1=a:1:2;2181\n");
    let port = [flag("clientPort", "--client-port", "2183")];
    let (config, _) = Config::load(Some(&files.path("zoo.cfg")), &port).unwrap();
    assert_eq!(config.client_address.port(), 2183);
}

#[test]
fn myid_tells_a_server_who_it_is() {
    for (text, id) in [
        ("3", 3),
        ("3\n", 3),
        (" 3 \r\nrest", 3),
        ("\n3", 3),
        ("03", 3),
        ("3 # the third", 3),
        ("\"3\"", 3),
        ("0", 0),
        ("254", 254),
    ] {
        let files = Files::with("");
        files.write("data/myid", text.as_bytes());
        assert_eq!(files.config().server_id, id, "{text:?}");
    }
    for text in [
        "",
        " \r\n",
        "x",
        "3 4",
        "3 zk-3",
        "server.3",
        "-1",
        "255",
        "3.0",
        "99999999999999999999",
        "\u{0663}",
    ] {
        let files = Files::with("");
        files.write("data/myid", text.as_bytes());
        let error = files.error();
        begins(&error, "data/myid: ");
        has(&error, "0 to 254");
        assert!(!error.contains('\n'), "{error}");
    }
}

#[test]
fn a_myid_that_cannot_be_read_stops_the_server() {
    let files = Files::with("");
    files.write("data/myid/inner", b"");
    begins(&files.error(), "data/myid: cannot be read");
}

#[test]
fn a_lone_server_line_for_somebody_else_is_left_out_of_account() {
    let files = Files::with("server.1=a:1:2;2999\n");
    files.write("data/myid", b"2");
    let (config, warnings) = files.load().unwrap();
    assert_eq!(config.server_id, 2);
    assert_eq!(config.this_member(), None);
    assert_eq!(config.client_address.port(), 2181);
    names(
        only(&texts(&files, &warnings)),
        &["zoo.cfg:3: server.1: ", "myid", "standalone", "server 2"],
    );
}

const THREE: &str = "initLimit=10\nsyncLimit=5\nserver.1=a:2888:3888\nserver.2=b:2888:3888\n\
                     server.3=c:2888:3888:observer\n";

#[test]
fn an_ensemble_is_read_in_full() {
    let files = Files::with(THREE);
    files.write("data/myid", b"3\n");
    let (config, _) = files.load().unwrap();
    assert_eq!(config.members.len(), 3);
    assert_eq!(config.this_member().unwrap().role, Role::Observer);
    assert!(config.is_ensemble());
}

#[test]
fn servers_named_by_flags_replace_those_of_the_file() {
    let files = Files::with(THREE);
    let server = |value| flag("quorate.server", "--server", value);
    let id = |value| flag("quorate.serverId", "--server-id", value);
    let load = |overrides: &[Override]| Config::load(Some(&files.path("zoo.cfg")), overrides);
    let flags = [
        server("7=x:2888:3888;2181"),
        server("server.8 = y:2888:3888:observer"),
        id("8"),
    ];
    let (config, _) = load(&flags).unwrap();
    let lines: Vec<String> = config.members.iter().map(ToString::to_string).collect();
    assert_eq!(
        lines,
        [
            "server.7=x:2888:3888:participant;0.0.0.0:2181",
            "server.8=y:2888:3888:observer",
        ]
    );
    assert_eq!(config.server_id, 8);
    assert!(config.is_ensemble());

    // The same without a file. With a client port in the line it means all addresses.
    let flags = [
        server("7=x:2888:3888;2199"),
        server("8=y:2888:3888"),
        id("7"),
    ];
    let (config, _) = Config::load(None, &flags).unwrap();
    assert_eq!(config.client_address.to_string(), "0.0.0.0:2199");

    let error = |overrides: &[Override]| Config::load(None, overrides).unwrap_err().to_string();
    let both = [server("7=x:1:2"), server("7=y:1:2"), id("7")];
    begins(
        &error(&both),
        "--server: server 7 is already defined at --server",
    );
    let unlisted = [server("7=x:1:2"), server("8=y:1:2"), id("9")];
    names(&error(&unlisted), &["--server-id: ", "server.9"]);
    begins(
        &error(&[server("x:1:2")]),
        "--server: expected 1=host:2888:3888",
    );
    has(&error(&[id("255")]), "0 to 254");
}

#[test]
fn a_server_id_by_flag_counts_more_than_myid() {
    let files = Files::with(THREE);
    files.write("data/myid", b"3\n");
    let id = [flag("quorate.serverId", "--server-id", "2")];
    let (config, _) = Config::load(Some(&files.path("zoo.cfg")), &id).unwrap();
    assert_eq!(config.server_id, 2);
}

#[test]
fn a_number_of_servers_that_is_worth_no_more_than_a_lower_one_is_named() {
    let advice = |voters: u8| {
        let flags: Vec<Override> = (1..=voters)
            .map(|id| flag("quorate.server", "--server", &format!("{id}=h{id}:1:2")))
            .chain([flag("quorate.serverId", "--server-id", "1")])
            .collect();
        let (_, warnings) = Config::load(None, &flags).unwrap();
        warnings.iter().map(ToString::to_string).collect::<Vec<_>>()
    };
    // The voters and the failures that they tolerate, then the same for one more voter.
    let digits = |text: &str| text.replace(|c: char| !c.is_ascii_digit(), "");
    assert_eq!(advice(1), [""; 0]);
    assert_eq!(advice(3), [""; 0]);
    assert_eq!(advice(5), [""; 0]);
    assert_eq!(digits(only(&advice(2))), "2031");
    assert_eq!(digits(only(&advice(4))), "4152");
}

#[test]
fn an_ensemble_must_be_complete() {
    let with_id = |lines: &str, id: &str| {
        let files = Files::with(lines);
        files.write("data/myid", id.as_bytes());
        files.error()
    };
    begins(&Files::with(THREE).error(), "data/myid: is missing");
    names(&with_id(THREE, "4"), &["data/myid: ", "server.4"]);
    let no_init = THREE.replace("initLimit=10\n", "");
    begins(&with_id(&no_init, "1"), "zoo.cfg: initLimit is not set");
    let no_sync = THREE.replace("syncLimit=5\n", "");
    begins(&with_id(&no_sync, "1"), "zoo.cfg: syncLimit is not set");
    for (lines, words) in [
        "server.1=a:1:2:observer\nserver.2=b:1:2:observer => all servers are observers",
        "server.1=a:1:2\nserver.01=b:1:2 => server 1 is already defined",
        "server.255=a:1:2 => 0 to 254",
        "server.one=a:1:2 => 0 to 254",
        "server.1=a:1:2|b:1:2 => multiAddress.enabled",
    ]
    .map(case)
    {
        has(&with_id(&format!("{lines}\n"), "1"), words);
    }
}

#[test]
fn one_server_with_standalone_mode_off_is_an_ensemble_of_one() {
    let lines = "standaloneEnabled=false\nserver.1=a:1:2\ninitLimit=1\nsyncLimit=1\n";
    begins(&Files::with(lines).error(), "data/myid: is missing");
    let files = Files::with(lines);
    files.write("data/myid", b"1");
    let config = Config::load(Some(&files.path("zoo.cfg")), &[]).unwrap().0;
    assert!(!config.standalone_enabled);
    assert_eq!(config.members.len(), 1);
}

#[test]
fn the_role_on_the_server_line_counts() {
    let files = Files::with("peerType=observer\nserver.1=a:1:2\n");
    let warnings = files.warnings();
    assert_eq!(warnings.len(), 1);
    begins(&warnings[0], "zoo.cfg:3: peerType: ");
}

#[test]
fn groups_and_weights_are_accepted_without_effect() {
    let warnings = Files::with("server.1=a:1:2\ngroup.1=1:2\nweight.1=3\n").warnings();
    assert_eq!(warnings.len(), 2);
    assert!(warnings.iter().all(|warning| warning.contains("no effect")));
}

#[test]
fn members_may_stand_in_a_dynamic_file() {
    let files = Files::raw(b"");
    files.write(
        "dynamic",
        b"# written by zookeeper\nserver.1=a\\:1\\:2;2199\nversion=100000\n",
    );
    let head = format!(
        "dataDir={}\ndynamicConfigFile={}\n",
        files.path("data").display(),
        files.path("dynamic").display()
    );
    files.write("zoo.cfg", head.as_bytes());
    let config = files.config();
    assert_eq!(config.members.len(), 1);
    assert_eq!(config.client_address.port(), 2199);

    files.write("zoo.cfg", format!("{head}server.2=b:1:2\n").as_bytes());
    begins(
        &files.error(),
        "zoo.cfg:3: server.2: dynamicConfigFile is set",
    );

    files.write("zoo.cfg", head.as_bytes());
    files.write("dynamic", b"server.1=a:1:2;1\ntickTime=5\n");
    names(
        &files.error(),
        &["dynamic:2: tickTime: ", "dynamicConfigFile"],
    );
    files.write("dynamic", b"server.1=a:1\n");
    begins(&files.error(), "dynamic:1: server.1: expected host");
    fs::remove_file(files.path("dynamic")).unwrap();
    begins(&files.error(), "dynamic: cannot be read");
}

#[test]
fn a_server_line_with_a_misspelt_key_is_refused_and_others_are_not() {
    for key in ["sever.2", "servre.2", "server2", "Sevrer_2", "serverr.2"] {
        let error = Files::with(&format!("server.1=a:1:2\n{key}=b:1:2\n")).error();
        has(&error, "server.2?");
    }
    let group = Files::with("server.1=a:1:2\ngroup.2=1:2:3\n");
    let (config, _) = Config::load(Some(&group.path("zoo.cfg")), &[]).unwrap();
    assert_eq!(config.members.len(), 1);
}
