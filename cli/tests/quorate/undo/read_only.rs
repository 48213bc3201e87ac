//! `undo`, `cp` and `import` fill a read-only parent, and admit nobody else to it.

use std::io::Write as _;
use std::process::Stdio;

use super::*;
use crate::environment::isolated;

const OWNER: &str = "--auth digest:ann:secret";

/// Everyone may read and delete below `/app`, and only an absent user may create there.
fn with_read_only_tree(settings: &str) -> Scene {
    let scene = Scene::start(settings);
    scene.out("create -p /app/a/b leaf", 0);
    for path in ["/app/a", "/app"] {
        scene.out(
            &format!("acl set {path} world:anyone:rd ip:192.0.2.7:cdrwa --yes"),
            0,
        );
    }
    let lines = scene.out("export $/zoo.cfg --path /app --format jsonl", 0);
    fs::write(scene.folder.path().join("app.jsonl"), lines).unwrap();
    scene
}

fn assert_complete(scene: &Scene, top: &str) {
    assert_eq!(scene.out(&format!("get {top}/a/b"), 0).trim(), "leaf");
    for rest in ["", "/a"] {
        let acl = scene.out(&format!("acl get {top}{rest}"), 0);
        assert_eq!(acl, "world:anyone:dr\nip:192.0.2.7:cdrwa\n");
    }
}

/// Kills an import into `/copy` that has created only the top znode.
fn kill_import(scene: &Scene, flags: &str) {
    let lines = fs::read_to_string(scene.folder.path().join("app.jsonl")).unwrap();
    let mut import = isolated(env!("CARGO_BIN_EXE_quorate"))
        .args([
            "import",
            "-",
            "--path",
            "/copy",
            "--server",
            &scene.server.address(),
        ])
        .args(flags.split_whitespace())
        .stdin(Stdio::piped())
        .spawn()
        .unwrap();
    // A read-only znode is written once the line after it is known.
    let mut input = import.stdin.take().unwrap();
    for line in lines.lines().take(3) {
        writeln!(input, "{line}").unwrap();
    }
    until("the top znode exists", || {
        scene.run("get /copy").status.success()
    });
    import.kill().unwrap();
    import.wait().unwrap();
}

#[test]
fn a_client_without_credentials_fills_read_only_parents() {
    let scene = with_read_only_tree("");
    scene.out("import $/app.jsonl --path /imported", 0);
    scene.out("cp /app /copied", 0);
    scene.out("rm -r -y /app", 0);
    let moment = scene.deleted_at("/app", "$/zoo.cfg");
    scene.out(
        &format!("undo /app --from $/zoo.cfg --before {moment} -y"),
        0,
    );
    for top in ["/imported", "/copied", "/app"] {
        assert_complete(&scene, top);
    }
}

#[test]
fn undo_restores_an_earlier_acl_of_a_deleted_znode_only_with_overwrite() {
    let scene = Scene::start("");
    for line in ["create -p /app/secret x", "create /app/tmp", "rm /app/tmp"] {
        scene.out(line, 0);
    }
    let moment = scene.deleted_at("/app/tmp", "$/zoo.cfg");
    scene.out("acl set /app/secret ip:127.0.0.1:cdrwa --yes", 0);
    scene.out("rm -r -y /app", 0);
    let undo = format!("undo /app --from $/zoo.cfg --before {moment} -y");
    scene.out(&undo, 7);
    scene.out("get /app/tmp", 0);
    scene.out("get /app/secret", 6);
    scene.out(&format!("{undo} --overwrite"), 0);
    assert_eq!(scene.out("acl get /app/secret", 0), "world:anyone:cdrwa\n");
}

#[test]
fn a_repeat_skips_the_children_of_read_only_parents() {
    let scene = with_read_only_tree("");
    scene.out("cp /app /copy", 0);
    scene.out("cp /app /copy --missing", 0);
    scene.out("import $/app.jsonl --path /copy", 0);
    assert_complete(&scene, "/copy");
}

#[test]
fn a_killed_import_admits_nobody_at_its_address() {
    let superuser = digest_id(b"super:secret");
    let scene = with_read_only_tree(&format!(
        "DigestAuthenticationProvider.superDigest={superuser}\n"
    ));
    kill_import(&scene, "");
    scene.out("create /copy/other x", 9);
    scene.out("acl set /copy world:anyone:cdrwa --yes", 9);
    scene.out(
        "import $/app.jsonl --path /copy --overwrite --auth digest:super:secret",
        0,
    );
    assert_complete(&scene, "/copy");
}

#[test]
fn a_repeat_with_the_same_credentials_finishes_a_killed_import() {
    let scene = with_read_only_tree("");
    kill_import(&scene, OWNER);
    scene.out(&format!("import $/app.jsonl --path /copy {OWNER}"), 0);
    assert_complete(&scene, "/copy");
}

#[test]
fn an_import_leaves_the_acl_of_an_existing_parent_alone() {
    let scene = with_read_only_tree("");
    scene.out("create /copy", 0);
    scene.out("import $/app.jsonl --path /copy", 0);
    assert_eq!(scene.out("acl get /copy", 0), "world:anyone:cdrwa\n");
}

#[test]
fn an_import_keeps_its_session_where_digests_are_disabled() {
    let scene = with_read_only_tree("DigestAuthenticationProvider.enabled=false\n");
    scene.out("create -p /copy/a", 0);
    scene.out("import $/app.jsonl --path /copy", 0);
    assert_eq!(scene.out("get /copy/a/b", 0).trim(), "leaf");
}
