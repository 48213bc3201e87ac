//! The patches fit the sources as they are now, and make every mistake that there is.

use std::fs;
use std::path::{Path, PathBuf};

/// The simulation's own services make this one.
const IN_THE_SIMULATION: &str = "HolderGoesOn";

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..")
}

/// All patches, with the file that each is for.
fn patches() -> Vec<(PathBuf, PathBuf)> {
    let top = root().join("tests/mutation/patches");
    let mut found = Vec::new();
    let mut folders = vec![top.clone()];
    while let Some(folder) = folders.pop() {
        for entry in fs::read_dir(folder).expect("a folder of patches") {
            let path = entry.expect("a folder of patches").path();
            if path.is_dir() {
                folders.push(path);
            } else {
                let file = path.strip_prefix(&top).expect("it is below");
                found.push((file.with_extension(""), path));
            }
        }
    }
    found.sort();
    found
}

#[test]
fn every_mistake_is_made_somewhere() {
    let made: Vec<String> = patches()
        .into_iter()
        .map(|(_, patch)| fs::read_to_string(patch).expect("a patch is text"))
        .collect();
    let variants = include_str!("../src/lib.rs")
        .lines()
        .filter_map(|line| line.strip_prefix("    ")?.strip_suffix(','))
        .filter(|name| name.chars().all(char::is_alphanumeric));
    let mut count = 0;
    for name in variants.filter(|name| *name != IN_THE_SIMULATION) {
        let site = format!("planted!({name})");
        assert!(made.iter().any(|patch| patch.contains(&site)), "{name}");
        count += 1;
    }
    assert!(count > 50, "only {count} mistakes were looked for");
}

/// CI selects these tests with `--ignored ci_tier::`.
mod ci_tier {
    use std::process::Command;

    use super::*;

    #[test]
    #[ignore = "CI tier: needs patch"]
    fn every_patch_fits_its_file() {
        let fits = |file: &Path, patch: &Path| {
            let tried = Command::new("patch")
                .args(["--dry-run", "--force", "--fuzz=1", "--silent"])
                .arg(root().join(file))
                .arg(patch)
                .output();
            tried
                .expect("patch is missing: install it")
                .status
                .success()
        };
        let patches = patches().into_iter();
        let unfit: Vec<PathBuf> = patches
            .filter(|(file, patch)| !fits(file, patch))
            .map(|(file, _)| file)
            .collect();
        assert!(
            unfit.is_empty(),
            "tests/mutation/plant says what to do about the patches for {unfit:?}"
        );
    }
}
