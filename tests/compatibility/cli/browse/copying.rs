//! Copies and comparisons.

use quorate_client::{AclEntry, Perms};
use quorate_tests::process::Signal;
use quorate_tests::server::Product;
use quorate_tests::subjects::{Server, Settings, each_product_shared};
use quorate_tests::this_test::{assert_begins, assert_has, assert_names, numbers_in, until};

use super::{ALICE, for_alice};
use crate::cli::run::{Running, plant, quorate, quorate_fed, refused, said};

#[test]
fn cp_copies_data_and_acls_and_says_what_it_leaves_out() {
    each_product_shared(|server| {
        let client = plant(&server, "/cp/from/a/b=1, /cp/from/c=2");
        let ephemeral = client.wait(|c| c.create("/cp/from/e", b"").ephemeral());
        ephemeral.unwrap();
        // Nobody may create children there, and the copy has one all the same.
        let closed = [AclEntry::new(Perms::READ, "world", "anyone")];
        let set = client.wait(|c| c.set_acl("/cp/from/a", closed.clone()));
        set.unwrap();
        let copied = said(&server, "cp /cp/from /cp/new/to");
        assert_eq!(numbers_in(&copied), [4, 1], "{copied}");
        assert_names(&copied, &["/cp/new/to", "1 ephemeral"]);
        assert_eq!(client.get("/cp/new/to/a/b").unwrap().0, "1");
        let (acl, _) = client.wait(|client| client.acl("/cp/new/to/a")).unwrap();
        assert_eq!(acl, closed);
        let differences = said(&server, "diff /cp/from /cp/new/to --no-ephemerals");
        assert_eq!(differences, "");
    });
}

#[test]
fn cp_replaces_only_what_it_is_told_to() {
    each_product_shared(|server| {
        let znodes = "/over/a/x=new, /over/a/y=new, /over/b/x=old, /over/b/z=old";
        let client = plant(&server, znodes);
        let complaint = refused(&server, "cp /over/a /over/b", 7);
        assert_names(&complaint, &["/over/b", "--overwrite", "--missing"]);
        let complaint = refused(&server, "cp /over/a /over/a/x/y", 2);
        assert_has(&complaint, "is inside /over/a");
        let plan = said(&server, "cp /over/a /over/b --missing --dry-run");
        assert_begins(&plan, "keep /over/b\nkeep /over/b/x\ncreate /over/b/y\n");
        said(&server, "cp /over/a /over/b --missing");
        assert_eq!(client.get("/over/b/x").unwrap().0, "old");
        assert_eq!(client.get("/over/b/y").unwrap().0, "new");
        let done = said(&server, "cp /over/a /over/b --overwrite -o json");
        assert_has(&done, "\"overwritten\": 3");
        assert_eq!(client.get("/over/b/x").unwrap().0, "new");
        assert_eq!(client.get("/over/b/z").unwrap().0, "old");
    });
}

#[test]
fn cp_goes_to_other_servers_and_keeps_secrets_secret() {
    each_product_shared(|server| {
        let client = plant(&server, "/there/a/b/c=1, /elsewhere");
        let set = client.wait(|c| c.set_acl("/there/a/b", for_alice()));
        set.unwrap();
        let there = format!("/there/a /a --to-server {}/elsewhere", server.address());
        let copied = quorate(&server, format!("cp {there}"));
        assert_eq!(copied.code, Some(9), "{}", copied.stderr);
        assert_eq!(numbers_in(&copied.stdout), [1, 1], "{}", copied.stdout);
        assert_names(&copied.stdout, &["/a", "readable"]);
        let copied = said(&server, format!("cp {there} --missing --auth {ALICE}"));
        assert_eq!(numbers_in(&copied), [2, 1], "{copied}");
        assert_names(&copied, &["/a", "existed"]);
        let proof = client.wait(|c| c.authenticate("digest", "alice:secret"));
        proof.unwrap();
        let (acl, _) = client.wait(|c| c.acl("/elsewhere/a/b")).unwrap();
        assert_eq!(acl, for_alice());
        assert_eq!(said(&server, format!("diff {there} --auth {ALICE}")), "");
    });
}

#[test]
fn diff_shows_changed_lines() {
    each_product_shared(|server| {
        let znodes = "/diff/a/gone, /diff/a/text=one\ntwo\nthree, /diff/a/same=x";
        plant(&server, znodes);
        let znodes = "/diff/b/new, /diff/b/text=one\n2\nthree, /diff/b/same=x";
        plant(&server, znodes);
        let names = "removed /diff/a/gone\nadded /diff/b/new\nchanged /diff/a/text\n";
        let lines = "--- /diff/a/text\n+++ /diff/b/text\n@@ -1,3 +1,3 @@\n one\n-two\n+2\n three\n";
        let done = quorate(&server, "diff /diff/a /diff/b");
        assert_eq!(done.code, Some(1), "{}", done.stderr);
        assert_eq!(done.stdout, format!("{names}{lines}"));
        let done = quorate(&server, "diff /diff/a /diff/b --names-only");
        assert_eq!(done.stdout, names);
        let complaint = refused(&server, "diff /diff/a /diff/nothing", 6);
        assert_has(&complaint, "/diff/nothing");
    });
}

#[test]
fn diff_reads_files_of_an_export() {
    const REST: &str = r#""acl":["world:anyone:cdrwa"],"version":0,"cversion":0,"aversion":0,"children_created":0,"ctime":0,"mtime":0,"czxid":"0x1","mzxid":"0x1","pzxid":"0x1"}"#;
    each_product_shared(|server| {
        plant(&server, "/export/a/b=1");
        let mut file = "{\"quorate_tree\":1,\"path\":\"/\",\"zxid\":\"0x1\"}\n".to_owned();
        for (path, text) in [("/", ""), ("/old", ""), ("/old/a", ""), ("/old/a/b", "0")] {
            file += &format!("{{\"path\":\"{path}\",\"text\":\"{text}\",{REST}\n");
        }
        let done = quorate_fed(&server, "diff @/dev/stdin:/old /export -o json", &file);
        assert_eq!(done.code, Some(1), "{}", done.stderr);
        assert_has(&done.stdout, "\"path\": \"/old/a/b\"");
        assert_has(&done.stdout, "-0\\n+1\\n");
        let other = quorate_fed(&server, "diff @/dev/stdin:/nowhere /export", &file);
        assert_eq!(other.code, Some(6), "{}", other.stderr);
        let foreign = quorate_fed(&server, "diff - /export", "hello\n");
        assert_eq!(foreign.code, Some(2), "{}", foreign.stderr);
    });
}

#[test]
fn a_mirror_follows_through_a_restart_of_its_servers_and_mends_what_others_did_to_it() {
    each_product_shared(|server| {
        let mut standby = Server::start(Product::Quorate, &Settings::default()).unwrap();
        let (source, target) = (
            plant(&server, "/mirror/a/b=1"),
            plant(&standby, "/mirror/stale/x"),
        );
        let both = format!("/mirror /mirror --to-server {}", standby.address());
        let are_equal = || {
            until(|| {
                let differences = quorate(&server, &*format!("diff {both} --no-ephemerals"));
                if differences.code == Some(0) {
                    Ok(())
                } else {
                    Err(differences.stdout)
                }
            });
        };
        assert_has(
            &refused(&server, &*format!("cp {both} --follow"), 7),
            "already exists",
        );
        let mut mirror = Running::start(&server, &*format!("cp {both} --follow --overwrite"));
        assert_names(&mirror.line(), &["2 znodes", "/mirror"]);
        are_equal();
        source
            .wait(|c| c.create("/mirror/held", b"").ephemeral())
            .unwrap();
        source
            .wait(|c| {
                c.transaction()
                    .delete("/mirror/a/b")
                    .delete("/mirror/a")
                    .create("/mirror/a", b"2")
            })
            .unwrap();
        are_equal();
        assert_eq!(target.exists("/mirror/held").unwrap(), None);
        target.delete("/mirror/a").unwrap();
        standby.restart().unwrap();
        // The first has it copy all again, and the second shows that it is done with that.
        for path in ["/mirror/a/c", "/mirror/z"] {
            source.create(path, "3").unwrap();
            until(|| {
                said(&standby, "ls -R /mirror")
                    .contains(path)
                    .then_some(())
                    .ok_or("not yet")
            });
        }
        mirror.signal(Signal::INT);
        assert_eq!(mirror.end().0, Some(0));
    });
}

#[test]
fn a_mirror_that_holds_its_source_or_lies_in_it_is_refused_under_any_name_of_the_servers() {
    each_product_shared(|server| {
        let client = plant(&server, "/nested/a/b=1");
        let at = server.address();
        for places in [
            "/nested/a /nested".to_owned(),
            format!("/nested/a /nested/a --to-server {at}"),
            format!("/nested/a / --to-server {at}/nested"),
        ] {
            let complaint = refused(&server, &*format!("cp --follow --overwrite {places}"), 2);
            assert_names(&complaint, &["/nested", "contains"]);
        }
        assert_eq!(client.children("/nested/a").unwrap().0, ["b"]);
    });
}

#[test]
fn a_copy_lets_in_nobody_whom_the_original_has_taken_an_inherited_right_from() {
    let server = Server::start(Product::Quorate, &Settings::default()).unwrap();
    plant(&server, "/app");
    said(&server, "acl set /app inherit:world:anyone:cdrwa");
    let mut mirror = Running::start(&server, "cp /app /mirror --follow");
    assert_eq!(mirror.line(), "1 znode created at /mirror");
    plant(&server, "/app/own");
    said(&server, "acl set /app/own ip:127.0.0.0/8:cdrwa");
    plant(&server, "/app/own/below");
    said(&server, "cp /app /copy");
    assert_eq!(said(&server, "diff /app /copy"), "");
    until(|| {
        Some(quorate(&server, "diff /app /mirror"))
            .filter(|it| it.code != Some(0))
            .map_or(Ok(()), |it| Err(it.stdout))
    });
}

#[test]
fn a_mirror_deletes_neither_what_it_was_not_told_to_nor_all_for_a_source_that_has_vanished() {
    let forgetful = Settings::default().with("quorate.historyBytes", "0");
    let source = Server::start(Product::Quorate, &forgetful).unwrap();
    let standby = Server::start(Product::Quorate, &Settings::default()).unwrap();
    plant(&source, "/app/a");
    let target = plant(&standby, "/theirs");
    let to = format!("--to-server {} --follow", standby.address());
    assert_has(
        &refused(&source, &*format!("cp /app / {to}"), 7),
        "--overwrite",
    );

    let proxy = quorate_tests::proxy::Proxy::start(source.address()).unwrap();
    let line = format!("cp /app /app {to} --from-server {}", proxy.address());
    let mut mirror = Running::start(&source, &*line);
    assert_begins(&mirror.line(), "2 znodes created");
    proxy.hold();
    said(&source, "rm -r --yes /app");
    proxy.release();
    let (code, complaint) = mirror.end();
    assert_eq!(code, Some(1), "{complaint}");
    assert_eq!(target.children("/app").unwrap().0, ["a"]);
}

#[test]
fn a_mirror_does_not_delete_held_locks() {
    let server = Server::start(Product::Quorate, &Settings::default()).unwrap();
    let client = plant(&server, "/app/a, /mirror/extra, /mirror/l");
    let held = ["/mirror/l/a__lock__0000000000", "/mirror/leader"];
    for path in held {
        client.wait(|c| c.create(path, "").ephemeral()).unwrap();
    }
    let mut mirror = Running::start(&server, "cp /app /mirror --follow --overwrite");
    mirror.line();
    client
        .wait(|c| c.create("/app/leader", "").ephemeral())
        .unwrap();
    client.delete("/app/leader").unwrap();
    client.create("/app/z", "").unwrap();
    until(|| client.exists("/mirror/z").unwrap().ok_or("not yet"));
    assert!(client.exists("/mirror/extra").unwrap().is_none());
    for path in held {
        assert!(client.exists(path).unwrap().is_some(), "{path}");
    }
}

#[test]
fn what_overwrites_a_tree_inherits_nothing_from_it() {
    let server = Server::start(Product::Quorate, &Settings::default()).unwrap();
    let client = plant(&server, "/old, /new/secret=x");
    said(&server, "acl set /old inherit:world:anyone:cdrwa");
    for path in ["/new/secret", "/new"] {
        client.wait(|c| c.set_acl(path, for_alice())).unwrap();
    }
    said(&server, format!("cp /new /old --overwrite --auth {ALICE}"));
    refused(&server, "get /old/secret", 9);
}

#[test]
fn a_copy_is_overwritten_though_its_acl_may_not_be_set_again() {
    let server = Server::start(Product::Quorate, &Settings::default()).unwrap();
    let client = plant(&server, "/app/a=1");
    said(&server, "acl set /app/a world:anyone:cdrw --yes");
    said(&server, "cp /app /copy");
    client.set("/app/a", "2").unwrap();
    said(&server, "cp /app /copy --overwrite");
    assert_eq!(client.get("/copy/a").unwrap().0, "2");
}

#[test]
fn a_mirror_names_what_it_leaves_out_for_the_hashes_in_its_acl() {
    let server = Server::start(Product::Quorate, &Settings::default()).unwrap();
    let client = plant(&server, "/app/a=1");
    let mut mirror = Running::start(&server, "cp /app /mirror --follow");
    mirror.line();
    let [alice] = for_alice();
    let acl = [AclEntry::new(Perms::READ, "world", "anyone"), alice];
    client.wait(|c| c.set_acl("/app/a", acl.clone())).unwrap();
    said(&server, format!("set /app/a 2 --auth {ALICE}"));
    client.create("/app/z", "").unwrap();
    until(|| client.exists("/mirror/z").unwrap().ok_or("not yet"));
    mirror.signal(Signal::INT);
    assert_names(&mirror.end().1, &["/app/a ", "--auth"]);
}

#[test]
fn an_acl_for_all_below_the_root_passes_over_the_servers_own_znodes() {
    let server = Server::start(Product::Quorate, &Settings::default()).unwrap();
    plant(&server, "/a/b/c");
    said(&server, "acl set / ip:127.0.0.0/8:cdrwa --recursive --yes");
    assert_eq!(said(&server, "acl get /a/b/c"), "ip:127.0.0.0/8:cdrwa\n");
}
