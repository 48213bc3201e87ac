//! The hook that keeps APT from deleting Quorate's data with the package `zookeeper`.

use std::fs;
use std::path::Path;
use std::process::Command;

const REMOVAL: &str = "zookeeper 3.8.0-11 > - **REMOVE**";

/// Runs the hook on a directory with these files, each of which has the text of an export's mark.
fn allows(plan: &str, files: &str) -> bool {
    let root = tempfile::tempdir().unwrap();
    let (data, input) = (root.path().join("zookeeper"), root.path().join("plan"));
    for file in files.split_whitespace().map(|it| data.join(it)) {
        fs::create_dir_all(file.parent().unwrap()).unwrap();
        fs::write(file, "given back").unwrap();
    }
    fs::write(&input, format!("VERSION 2\n\n{plan}\n")).unwrap();
    let hook = Path::new(env!("CARGO_MANIFEST_DIR")).join("../packaging/debian/apt-guard");
    let input = fs::File::open(input).unwrap();
    let output = Command::new(hook).arg(data).stdin(input).output();
    output.unwrap().status.success()
}

#[test]
fn zookeeper_is_not_removed_with_data_in_or_below_its_directory() {
    for files in [
        "identity",
        "data/identity log/0000000000000001.log",
        "log/0000000000000001.log",
        "a/identity a/version-2/snapshot.1 a/taken-over-from-zookeeper b/identity",
    ] {
        assert!(!allows(REMOVAL, files), "{files}");
    }
}

#[test]
fn everything_else_is_allowed() {
    for files in [
        "",
        "myid version-2/log.1 zookeeper-server.log",
        "set-aside-1/identity set-aside-1/0000000000000001.log",
        "data/identity data/version-2/snapshot.1 data/taken-over-from-zookeeper log/0000000000000001.log",
    ] {
        assert!(allows(REMOVAL, files), "{files}");
    }
    for plan in [
        "zookeeperd 3.8.0-11 > - **REMOVE**",
        "zookeeper 3.8.0-11 < 3.8.0-12 **CONFIGURE**",
    ] {
        assert!(allows(plan, "identity"), "{plan}");
    }
}
