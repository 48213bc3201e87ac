//! When lines count as the same, and which name a server has.

use super::*;

fn lines(texts: &[&str]) -> ServerLines {
    let texts: Vec<String> = texts.iter().map(|text| (*text).to_owned()).collect();
    ServerLines::parse(&texts).expect("lines")
}

#[test]
fn a_host_makes_no_difference_and_a_role_or_a_port_does() {
    let lines_of = |second: &str| lines(&["server.1=a:2888:3888", second]);
    let one = lines_of("server.2=b:2888:3888;2181");
    assert!(one.is_equivalent_to(&lines_of("server.2=0.0.0.0:2888:3888")));
    assert!(!one.is_equivalent_to(&lines_of("server.2=b:2889:3888")));
    assert!(!one.is_equivalent_to(&lines_of("server.2=b:2888:3888:observer")));
    assert!(!one.is_equivalent_to(&lines(&["server.1=a:2888:3888"])));
    assert!(!one.is_equivalent_to(&lines_of("server.3=b:2888:3888")));
}

#[test]
fn a_server_is_called_what_the_others_call_it() {
    let write = |server: u64, own: &str| {
        let named = (1..).zip(["zk1", "zk2", "zk3"]).map(|(id, host)| {
            let host = if id == server { own } else { host };
            format!("server.{id}={host}:2888:3888")
        });
        ServerLines::parse(&named.collect::<Vec<_>>()).expect("lines")
    };
    let files = BTreeMap::from([
        (1, write(1, "0.0.0.0")),
        (2, write(2, "localhost")),
        (3, write(3, "zk3.example.com")),
    ]);
    let expected = write(0, "");
    for own in files.values() {
        assert_eq!(own.with_common_names(&files), expected);
    }
}

#[test]
fn servers_on_one_machine_keep_the_address_that_all_of_them_write() {
    let all = lines(&["server.1=127.0.0.1:1:2", "server.2=127.0.0.1:3:4"]);
    let files = BTreeMap::from([(1, all.clone()), (2, all.clone())]);
    assert_eq!(all.with_common_names(&files), all);
}

#[test]
fn lines_survive_the_way_to_another_server() {
    let all = lines(&[
        "server.1=a:2888:3888:participant|b:2889:3889:participant;0.0.0.0:2181",
        "server.2=[::1]:2888:3888:observer",
    ]);
    assert_eq!(ServerLines::parse(&all.to_texts()), Some(all));
    assert_eq!(ServerLines::parse(&["server.1".to_owned()]), None);
    assert_eq!(ServerLines::parse(&["server.999=a:1:2".to_owned()]), None);
}

#[test]
fn others_look_for_a_server_where_more_is_said_than_this_machine() {
    for (second, own, known) in [
        ("server.2=zk2:2888:3888", "zk1:2888", true),
        ("server.2=zk2:2888:3888", "[2001:db8::1]:2888", true),
        ("server.2=zk2:2888:3888", "localhost:2888", false),
        ("server.2=zk2:2888:3888", "0.0.0.0:2888", false),
        ("server.2=zk2:2888:3888", "[::1]:2888", false),
        ("server.2=localhost:2889:3889", "localhost:2888", true),
    ] {
        let lines = lines(&["server.1=localhost:2888:3888", second]);
        let found = lines.known_to_others(vec![own.to_owned()]);
        assert_eq!(!found.is_empty(), known, "{own}, {second}");
    }
    let alone = lines(&["server.1=zk1:2888:3888"]);
    let found = alone.known_to_others(vec!["zk1:2888".to_owned()]);
    assert_eq!(found, Vec::<String>::new());
}

#[test]
fn a_server_with_another_name_for_itself_is_not_taken_for_a_copy() {
    let agreed = lines(&[
        "server.1=a.example:2888:3888",
        "server.2=b.example:2888:3888",
    ]);
    let membership = Membership::new(vec![agreed.voters()], agreed.nodes()).unwrap();
    for (own, peer, is_there) in [
        ("a.example", "b.example", true),
        ("a.example", "b", true),
        ("a", "b.example", true),
        ("0.0.0.0", "b.example", true),
        ("a.test", "b.test", false),
        ("0.0.0.0", "b.test", false),
    ] {
        let own = format!("server.1={own}:2888:3888");
        let peer = format!("server.2={peer}:2888:3888");
        let found = lines(&[&own, &peer]).is_at_agreed_address(&membership, 1);
        assert_eq!(found, is_there, "{own}, {peer}");
    }
    assert!(!lines(&["server.1=a.test:2888:3888"]).is_at_agreed_address(&membership, 1));
}

#[test]
fn a_copy_with_one_overlooked_line_is_still_a_copy() {
    let line = |id: u8, host: &str| format!("server.{id}={host}:2888:3888");
    let agreed = lines(&[&line(1, "a"), &line(2, "b"), &line(3, "c")]);
    let membership = Membership::new(vec![agreed.voters()], agreed.nodes()).unwrap();
    let copy = lines(&[&line(1, "a.test"), &line(2, "b.test"), &line(3, "c")]);
    assert!(!copy.is_at_agreed_address(&membership, 1));
}
