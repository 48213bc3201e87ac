//! Folders that servers of several versions have left, and the trees that they had.
//!
//! In the folder `samples` each version has a folder: a `dataDir`, and `tree.txt` with a line for each
//! znode. They are made anew by
//!
//! ```text
//! just zookeeper-files --ignored samples_are_made
//! ```

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use quorate_tests::tree::{Tree, assert_alike, of_server};

use crate::zookeeper_files::apache::{Apache, Version};
use crate::zookeeper_files::writes::some_of_everything;
use crate::zookeeper_files::{of_state, restored};

fn folder() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("fixtures/zookeeper")
}

fn lines(tree: &Tree) -> BTreeMap<String, String> {
    let line = |(path, znode): (&String, _)| (path.clone(), format!("{znode:?}"));
    tree.iter().map(line).collect()
}

#[test]
fn what_other_versions_have_left_is_loaded() {
    let mut versions = 0;
    for version in fs::read_dir(folder()).unwrap() {
        let version = version.unwrap().path();
        let text = fs::read_to_string(version.join("tree.txt")).unwrap();
        let expected: BTreeMap<String, String> = text
            .lines()
            .map(|line| line.split_once('\t').expect("a path, and what is there"))
            .map(|(path, znode)| (path.to_owned(), znode.to_owned()))
            .collect();
        let found = restored(&version);
        assert_alike(&lines(&of_state(&found.state)), &expected);
        assert!(found.sessions >= 3 && found.transactions > 0);
        versions += 1;
    }
    assert!(versions >= 4, "there are {versions}");
}

#[test]
#[ignore = "it writes into the sources"]
fn samples_are_made() {
    for version in Version::all() {
        // So few that there is a snapshot, and a log that goes on from it.
        let mut server = Apache::new(&version, "snapCount=40\n");
        server.start();
        let _open = some_of_everything(server.address(), "/top", version.release);
        let tree = of_server(server.address());
        server.stop();

        let (major, minor) = version.release;
        let sample = folder().join(format!("{major}.{minor}"));
        let _ = fs::remove_dir_all(&sample);
        fs::create_dir_all(sample.join("version-2")).unwrap();
        for file in fs::read_dir(server.data().join("version-2")).unwrap() {
            let file = file.unwrap();
            let mut bytes = fs::read(file.path()).unwrap();
            // ZooKeeper fills its logs with a megabyte of zeros.
            let end = bytes.iter().rposition(|byte| *byte != 0);
            bytes.truncate(end.map_or(0, |end| end + 1));
            fs::write(sample.join("version-2").join(file.file_name()), bytes).unwrap();
        }
        let text: String = lines(&tree)
            .iter()
            .map(|(path, znode)| format!("{path}\t{znode}\n"))
            .collect();
        fs::write(sample.join("tree.txt"), text).unwrap();
    }
}
