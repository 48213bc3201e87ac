//! `quorate export --format jsonl` and `quorate import`, one after the other.

use std::fs;
use std::path::Path;
use std::time::Duration;

use quorate_client::{AclEntry, Client, Perms};
use tempfile::TempDir;

use crate::lone::{CREDENTIALS, Lone, wait};
use crate::run::{assert_names, quorate, said, text};

fn export(place: &Path, flags: &[&str]) -> String {
    let arguments = [&["export", text(place), "--format", "jsonl"], flags].concat();
    said(&quorate(&arguments), 0)
}

/// Something of every kind.
async fn fill(client: &Client) {
    let create = async |path: &str, data: &[u8]| {
        client.create(path, data).await.expect("it is created");
    };
    create("/app", b"").await;
    create("/app/text", "gr\u{fc}n\n\"x\"".as_bytes()).await;
    create("/app/binary", b"\x00\xff").await;
    client.set("/app/text", b"red").await.expect("it is set");
    create("/app-b", b"").await;
    create("/app/counted", b"").await;
    for _ in 0..3 {
        let counted = client.create("/app/counted/n-", b"").sequential().await;
        let path = counted.expect("it is created").path;
        client.delete(&path).await.expect("it is deleted");
    }
    let own = AclEntry::new(Perms(31), "digest", &quorate_client::digest_id(CREDENTIALS));
    let secret = client.create("/app/secret", b"x").acl([own]);
    secret.await.expect("it is created");
    let container = client.create("/app/container", b"").container();
    container.await.expect("it is created");
    create("/app/container/child", b"").await;
    let lasting = client.create("/app/lasting", b"");
    let lasting = lasting.ttl(Duration::from_secs(1_000_000));
    lasting.await.expect("it is created");
}

#[test]
fn lines_become_the_same_tree_again() {
    let folder = TempDir::new().expect("a folder");
    let mut server = Lone::new(folder.path());
    server.start();
    wait(async {
        let client = server.client().await;
        fill(&client).await;
        let member = client.create("/member", b"").ephemeral();
        member.await.expect("it is created");
        client.delete("/member").await.expect("it is deleted");
        client.close().await;
    });
    // While it runs, and in an order that a tree is read in.
    let lines = export(&server.config(), &[]);
    let paths: Vec<&str> = lines
        .lines()
        .filter_map(|line| line.strip_prefix("{\"path\":\"")?.split('"').next())
        .filter(|path| !path.starts_with("/zookeeper"))
        .collect();
    let expected = [
        "/",
        "/app",
        "/app/binary",
        "/app/container",
        "/app/container/child",
        "/app/counted",
        "/app/lasting",
        "/app/secret",
        "/app/text",
        "/app-b",
    ];
    assert_eq!(paths, expected, "{lines}");
    assert!(lines.contains("\"text\":\"red\"") && lines.contains("\"base64\":\"AP8=\""));
    let part = export(&server.config(), &["--path", "/app/container"]);
    assert_eq!(part.lines().count(), 3, "{part}");
    server.stop();

    let file = folder.path().join("tree.jsonl");
    fs::write(&file, &lines).expect("a file");
    let copy = TempDir::new().expect("a folder");
    let mut server = Lone::of(env!("CARGO_BIN_EXE_quorate").into(), copy.path(), "");
    let done = said(
        &quorate(&["import", text(&file), text(&server.config())]),
        0,
    );
    assert_names(&done, &["zxid 0x"]);
    server.start();
    wait(async {
        let client = server.client().await;
        // Its own are numbered on.
        let counted = client.create("/app/counted/n-", b"").sequential().await;
        assert_eq!(
            counted.expect("it is created").path,
            "/app/counted/n-0000000003"
        );
        client.close().await;
    });
    let again = export(&server.config(), &[]);
    let kept = |lines: &str| -> Vec<String> {
        let lines = lines.lines().skip(1);
        let lines = lines
            .filter(|line| !line.contains("/zookeeper/config") && !line.contains("/app/counted"));
        lines.map(str::to_owned).collect()
    };
    assert_eq!(kept(&again), kept(&lines));

    // Into the ensemble that runs, beside the first.
    let import = ["import", text(&file), "--server", &server.address()];
    let credentials = folder.path().join("credentials");
    fs::write(&credentials, CREDENTIALS).expect("a file");
    let flags = ["--path", "/copies/first", "--auth-file", text(&credentials)];
    let done = said(&quorate(&[&import[..], &flags].concat()), 0);
    assert!(done.starts_with("10 znodes created\n"), "{done}");
    let done = said(&quorate(&[&import[..], &flags].concat()), 0);
    assert!(done.contains("10 already existed"), "{done}");
    let flags = [&flags[..], &["--overwrite"]].concat();
    let done = said(&quorate(&[&import[..], &flags].concat()), 0);
    assert!(done.contains("10 overwritten"), "{done}");
    wait(async {
        let client = server.client().await;
        let (data, _) = client
            .get("/copies/first/app/text")
            .await
            .expect("it is there");
        assert_eq!(data, "red");
        let (acl, _) = client
            .acl("/copies/first/app/secret")
            .await
            .expect("it is there");
        assert_eq!(acl[0].scheme.as_deref(), Some("digest"));
        client.close().await;
    });
    server.stop();
}

#[test]
fn a_line_that_makes_no_sense_is_named_and_nothing_is_made() {
    let folder = TempDir::new().expect("a folder");
    let file = folder.path().join("tree.jsonl");
    let header = "{\"quorate_tree\":1,\"path\":\"/\",\"zxid\":\"0x9\"}\n";
    let line = |path: &str, more: &str| {
        format!(
            "{{\"path\":\"{path}\",\"acl\":[\"world:anyone:r\"],\"version\":0,\"aversion\":0,\"children_created\":0,\
             \"ctime\":0,\"mtime\":0,\"czxid\":\"0x1\",\"mzxid\":\"0x1\",\"pzxid\":\"0x1\"{more}}}\n"
        )
    };
    for (lines, part) in [
        (String::new(), "not a Quorate export"),
        (line("/a", ""), "not a Quorate export"),
        (
            header.replace(",\"zxid\":\"0x9\"", ""),
            "line 1: missing field `zxid`",
        ),
        (header.replace(":1,", ":2,"), "format version 2"),
        (format!("{header}{}", line("/a/b", "")), "line 2: /a/b"),
        (format!("{header}{0}{0}", line("/a", "")), "line 3: /a"),
        (
            format!("{header}\n{}", line("/a", ",\"size\":1")),
            "line 3: unknown field",
        ),
        (
            format!("{header}{}", line("/a", ",\"base64\":\"?\"")),
            "line 2: invalid base64",
        ),
        (
            format!("{header}{}", line("/a", "").replace("anyone", "me")),
            "line 2: ",
        ),
        (
            format!(
                "{header}{}",
                line("/a", "").replace("0x1\"}", "0x7fffffffffffffff\"}")
            ),
            "zxid",
        ),
    ] {
        fs::write(&file, &lines).expect("a file");
        let target = folder.path().join("data");
        let refused = said(&quorate(&["import", text(&file), text(&target)]), 2);
        assert!(refused.contains(part), "{part}: {refused}");
        assert!(!target.exists());
    }
}

/// Lines that people have kept can be read for ever.
#[test]
fn lines_of_format_1_can_be_imported() {
    let folder = TempDir::new().expect("a folder");
    let sample = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/samples/tree-1.jsonl");
    let target = folder.path().join("data");
    let done = said(&quorate(&["import", text(&sample), text(&target)]), 0);
    assert_names(&done, &["7 znodes\n", "\n1 ephemeral"]);
    let again = export(&target, &["--path", "/app"]);
    let sample = fs::read_to_string(sample).expect("a file");
    let mut expected = sample.lines().skip(2);
    for line in again.lines().skip(2) {
        let next = expected.find(|line| !line.contains("ephemeral_owner"));
        assert_eq!(Some(line), next);
    }
    // Without the line of what it begins with.
    let lines = sample
        .lines()
        .filter(|line| !line.starts_with("{\"path\":\"/app\","));
    let file = folder.path().join("edited.jsonl");
    fs::write(&file, lines.collect::<Vec<_>>().join("\n")).expect("a file");
    let other = folder.path().join("other");
    let done = said(&quorate(&["import", text(&file), text(&other)]), 0);
    assert!(done.starts_with("6 znodes\n"), "{done}");
    let refused = said(&quorate(&["import", text(&target), text(&target)]), 2);
    assert_eq!(refused.lines().count(), 1, "{refused}");
}
