//! The manual's fencing examples for Java, Python and Go, compiled from the page itself.

use std::fs;
use std::path::Path;

use quorate_recipes::Mutex;
use quorate_tests::client_scene::against_both_alone;
use quorate_tests::environment::inheriting;
use quorate_tests::prerequisites::require;
use quorate_tests::process::succeed;
use quorate_tests::server::class_path;
use quorate_tests::subjects::Settings;
use quorate_tests::this_test::document;

use crate::recipes::theirs::{JARS, NEEDS};
use crate::recipes::{in_line, soon};

const DRIVERS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/compatibility/recipes/fencing");
const PATH: &str = "/lock";

fn example(language: &str) -> &'static str {
    let page = document("docs/recipes/fencing.md");
    let fence = format!("```{language}\n");
    assert_eq!(page.matches(&fence).count(), 1, "{language} examples");
    let (_, rest) = page.split_once(&fence).unwrap();
    rest.split_once("```").unwrap().0
}

/// Builds the examples with their drivers, and returns the command line of each.
fn build(directory: &Path) -> [Vec<String>; 3] {
    for driver in fs::read_dir(DRIVERS).unwrap().map(Result::unwrap) {
        fs::copy(driver.path(), directory.join(driver.file_name())).unwrap();
    }
    fs::write(directory.join("FencedMutex.java"), example("java")).unwrap();
    fs::write(directory.join("example.py"), example("python")).unwrap();
    fs::write(
        directory.join("example.go"),
        format!("package main\n{}", example("go")),
    )
    .unwrap();
    let classes = format!(".:{}", class_path(JARS));
    for words in [
        &["javac", "-cp", &classes, "Main.java", "FencedMutex.java"][..],
        &["go", "build", "-o", "go-example", "."],
    ] {
        succeed(
            inheriting(words[0])
                .args(&words[1..])
                .current_dir(directory),
        )
        .unwrap();
    }
    let go = directory.join("go-example").display().to_string();
    [
        &["java", "-cp", &classes, "Main"][..],
        &["python3", "main.py"],
        &[&go],
    ]
    .map(|words| words.iter().map(ToString::to_string).collect())
}

#[test]
fn the_manuals_tokens_increase_across_languages() {
    require(NEEDS);
    let directory = tempfile::tempdir().unwrap();
    let (directory, programs) = (directory.path(), &build(directory.path()));
    against_both_alone(&Settings::default(), |scene| async move {
        let (client, mut tokens) = (scene.client().await, Vec::new());
        let lock = Mutex::new(&client, PATH);
        for words in programs {
            // A Rust holder is granted the lock after the program has queued, and before the program is granted it.
            let first = lock.acquire().await.unwrap();
            let second = tokio::spawn(lock.acquire().into_future());
            soon("the second", in_line(2, || lock.contenders())).await;
            let mut command = inheriting(&words[0]);
            command
                .args(&words[1..])
                .args([&scene.connect_string(), PATH])
                .current_dir(directory);
            let program = tokio::task::spawn_blocking(move || succeed(&mut command));
            soon("the program", in_line(3, || lock.contenders())).await;
            tokens.push(first.run(async |lease| lease.token().get()).await.unwrap());
            let second = second.await.unwrap().unwrap();
            tokens.push(second.run(async |lease| lease.token().get()).await.unwrap());
            tokens.push(
                program
                    .await
                    .unwrap()
                    .unwrap()
                    .stdout
                    .trim()
                    .parse()
                    .unwrap(),
            );
        }
        assert!(tokens.is_sorted_by(|one, next| one < next), "{tokens:?}");
    });
}
