//! Checks that the links, files, types, functions, crates and tests that the manual names exist, and that the
//! server's directories are layered.

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..")
}

/// Reads all source files with this suffix, keyed by their path from the repository root.
fn files(ending: &str) -> io::Result<BTreeMap<PathBuf, String>> {
    let mut found = BTreeMap::new();
    let mut folders = vec![PathBuf::new()];
    while let Some(folder) = folders.pop() {
        for entry in fs::read_dir(root().join(&folder))? {
            let entry = entry?;
            let name = entry.file_name().to_string_lossy().into_owned();
            let path = folder.join(&name);
            if entry.file_type()?.is_dir() {
                if name != "target" && !name.starts_with('.') {
                    folders.push(path);
                }
            } else if name.ends_with(ending) {
                found.insert(path, fs::read_to_string(entry.path())?);
            }
        }
    }
    Ok(found)
}

/// Returns the lines of a page outside code blocks.
fn prose(page: &str) -> impl Iterator<Item = &str> {
    let mut is_code = false;
    page.lines().filter(move |line| {
        let is_fence = line.trim_start().starts_with("```");
        is_code ^= is_fence;
        !is_code && !is_fence
    })
}

/// Returns the code spans in `text`.
fn quoted(text: &str) -> impl Iterator<Item = &str> {
    text.split('`').skip(1).step_by(2)
}

/// Returns the anchor that GitHub generates for a heading.
fn anchor(heading: &str) -> String {
    let kept = |c: &char| c.is_alphanumeric() || matches!(c, ' ' | '-' | '_');
    let words: String = heading.trim().chars().filter(kept).collect();
    words.to_lowercase().replace(' ', "-")
}

/// Returns the targets of a page's links within the repository.
fn local_links(page: &str) -> impl Iterator<Item = &str> {
    prose(page)
        .flat_map(|line| line.split("](").skip(1))
        .filter_map(|rest| rest.split(')').next())
        .filter(|link| !link.starts_with("http"))
}

/// The built book can neither open nor search a source directory.
#[test]
fn no_page_of_the_book_links_into_a_source_directory() {
    let pages = files(".md").unwrap();
    let mut links = Vec::new();
    for (page, text) in pages.iter().filter(|(page, _)| page.starts_with("docs")) {
        // `docs/preprocess.py` replaces such a page with the file that it names.
        let page = text
            .split_once("<!-- book-source: ")
            .and_then(|(_, rest)| rest.split_once(" -->"))
            .map_or(page.as_path(), |(source, _)| Path::new(source));
        links.extend(local_links(&pages[page]).map(|link| (page, link)));
    }
    assert!(links.len() > 50, "{} links", links.len());
    links.retain(|(_, link)| link.split(['/', '#']).any(|part| part == "src"));
    assert!(links.is_empty(), "move these facts into docs/: {links:#?}");
}

#[test]
fn every_local_link_resolves() {
    let pages = files(".md").unwrap();
    let mut links = 0;
    for (page, text) in &pages {
        for link in local_links(text) {
            links += 1;
            let (path, heading) = link.split_once('#').unwrap_or((link, ""));
            let target = match path {
                "" => root().join(page),
                path => root().join(page).parent().unwrap().join(path),
            };
            assert!(target.exists(), "{}: {link}", page.display());
            if !heading.is_empty() {
                let text = fs::read_to_string(target).unwrap();
                let mut headings = prose(&text).filter(|line| line.starts_with('#'));
                let is_there = headings.any(|line| anchor(line.trim_start_matches('#')) == heading);
                assert!(is_there, "{}: {link}", page.display());
            }
        }
    }
    assert!(links > 50, "{links} links");
}

#[test]
fn the_index_and_the_book_list_every_page() {
    let pages = files(".md").unwrap();
    for list in ["README.md", "SUMMARY.md"] {
        let text = &pages[&Path::new("docs").join(list)];
        for page in pages.keys().filter_map(|it| it.strip_prefix("docs").ok()) {
            // The pages in `project` exist only for the book. The index links to their sources.
            let is_exempt =
                page.starts_with("project") || [list, "SUMMARY.md"].map(Path::new).contains(&page);
            let link = format!("]({})", page.display());
            assert!(
                is_exempt || text.contains(&link),
                "docs/{list} lacks {link}"
            );
        }
    }
}

/// Whether a source defines a type, function or constant of this name.
fn defines(text: &str, name: &str) -> bool {
    let is_end = |next: char| !next.is_alphanumeric() && next != '_';
    ["fn", "struct", "enum", "trait", "type", "const"]
        .iter()
        .any(|kind| {
            let definition = format!("{kind} {name}");
            let mut found = text.split(&definition).skip(1);
            found.any(|rest| rest.starts_with(is_end))
        })
}

/// A path may omit leading directories. A function is written as `Type::name()`, after its file.
#[test]
fn every_item_named_in_the_architecture_exists() {
    let page = fs::read_to_string(root().join("ARCHITECTURE.md")).unwrap();
    let sources = files(".rs").unwrap();
    for line in prose(&page) {
        let mut file = Vec::new();
        for name in quoted(line) {
            if name.ends_with(".rs") {
                let named = sources.iter().filter(|(path, _)| path.ends_with(name));
                file = named.map(|(_, text)| text).collect();
                assert!(!file.is_empty(), "{name} is not there");
            } else if name.ends_with('/') {
                let mut folders = sources.keys().flat_map(|path| path.ancestors());
                assert!(
                    folders.any(|path| path.ends_with(name)),
                    "{name} is not there"
                );
            } else if let Some(function) = name.strip_suffix("()") {
                let function = function.rsplit("::").next().unwrap_or_default();
                let is_there = file.iter().any(|text| defines(text, function));
                assert!(is_there, "{name} is not where it should be: {line}");
            } else if name.starts_with(char::is_uppercase)
                && name.contains(char::is_lowercase)
                && !name.contains(char::is_whitespace)
            {
                let name = name.split("::").next().unwrap_or_default();
                let is_there = sources.values().any(|text| defines(text, name));
                assert!(is_there, "{name} is no type: {line}");
            }
        }
    }
}

#[test]
fn the_architecture_names_every_crate() {
    let page = fs::read_to_string(root().join("ARCHITECTURE.md")).unwrap();
    let workspace = fs::read_to_string(root().join("Cargo.toml")).unwrap();
    let (_, members) = workspace.split_once("\nmembers = [").unwrap();
    let (members, _) = members.split_once(']').unwrap();
    let members: Vec<&str> = members.split('"').skip(1).step_by(2).collect();
    let named: Vec<&str> = prose(&page).flat_map(quoted).collect();
    for member in &members {
        assert!(
            named.contains(member),
            "ARCHITECTURE.md does not name the crate {member}"
        );
    }
    assert!(members.len() > 10, "{members:?}");
}

/// Strips the unit tests, to which the layering rules do not apply.
fn without_tests(source: &str) -> &str {
    source
        .split("#[cfg(test)]\nmod tests {")
        .next()
        .unwrap_or_default()
}

/// Returns the lines of a source without comments and unit tests.
fn product_code(source: &str) -> impl Iterator<Item = &str> {
    let lines = without_tests(source).lines();
    lines.filter(|line| !line.trim_start().starts_with("//"))
}

/// Returns the files of `server/src`, except `lib.rs` and those with only tests, by their path from there.
fn server_sources() -> impl Iterator<Item = (PathBuf, String)> {
    let sources = files(".rs").expect("the sources are readable");
    sources.into_iter().filter_map(|(path, text)| {
        let path = path.strip_prefix("server/src").ok()?;
        let is_test = path
            .iter()
            .any(|part| part == "tests" || part == "tests.rs");
        (!is_test && path != Path::new("lib.rs")).then(|| (path.to_owned(), text))
    })
}

const ADAPTER: &str = "raft";

/// The directories of `server/src`, from the top layer down. A directory may use only those after it.
const LAYERS: &[&str] = &[
    "server",
    "clients",
    "admin",
    "archive",
    "serving",
    "repair",
    "consensus",
    "leadership",
    "health",
    "membership",
    ADAPTER,
    "replica",
    "traffic",
    "peers",
    "metrics",
    "locks",
    "security",
    "config",
    "storage",
    "system",
];

#[test]
fn server_directories_use_only_lower_layers_and_only_the_adapter_names_openraft() {
    let layer = |path: &str| {
        let is_within = |module: &&str| {
            let rest = path.strip_prefix(module);
            rest.is_some_and(|rest| !rest.starts_with(|c: char| c.is_alphanumeric() || c == '_'))
        };
        LAYERS.iter().position(is_within)
    };
    let mut uses = 0;
    for (path, text) in server_sources() {
        let own = layer(&path.to_string_lossy());
        let own = own.unwrap_or_else(|| panic!("{} is in no directory of LAYERS", path.display()));
        for line in product_code(&text) {
            let may_name_openraft = Some(own) == layer(ADAPTER);
            assert!(
                may_name_openraft || !line.contains("openraft"),
                "{}: {line}",
                path.display()
            );
            for used in line.split("crate::").skip(1) {
                let used = layer(used).unwrap_or_else(|| panic!("{}: {line}", path.display()));
                assert!(used >= own, "{}: {line}", path.display());
                uses += 1;
            }
        }
    }
    assert!(uses > 500, "{uses}");
}

/// Whether a code span looks like a test's name: five or more words in snake case, and not a metric.
fn is_test_name(name: &str) -> bool {
    let is_snake_case = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '_';
    name.chars().all(is_snake_case)
        && name.matches('_').count() > 3
        && !name.starts_with("quorate_")
}

/// These pages cite tests as evidence for their claims.
#[test]
fn every_test_that_the_manual_names_is_there() {
    let sources = files(".rs").unwrap();
    for (page, least) in [("tests/security.md", 50), ("tests/suites.md", 15)] {
        let text = fs::read_to_string(root().join(page)).unwrap();
        let names = prose(&text).flat_map(quoted);
        let tests: Vec<&str> = names.filter(|name| is_test_name(name)).collect();
        for name in &tests {
            let test = format!("fn {name}()");
            let is_there = sources.values().any(|text| text.contains(&test));
            assert!(is_there, "{page}: {name}");
        }
        assert!(tests.len() > least, "{page}: {tests:?}");
    }
}
