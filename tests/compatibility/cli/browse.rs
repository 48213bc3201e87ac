//! Subtrees: tree, find, grep, du, cp, diff, watch, edit.

#[path = "browse/copying.rs"]
mod copying;
#[path = "browse/editing.rs"]
mod editing;
#[path = "browse/looking.rs"]
mod looking;
#[path = "browse/watching.rs"]
mod watching;

use quorate_client::blocking::Client;
use quorate_client::{AclEntry, Perms, digest_id};

/// Who is asked for a password.
const ALICE: &str = "digest:alice:secret";

/// Nobody else may do anything.
fn for_alice() -> [AclEntry; 1] {
    let id = digest_id(b"alice:secret");
    [AclEntry::new(Perms::ALL, "digest", &id)]
}

/// Many at once.
fn plant_children(client: &Client, parent: &str, names: impl Iterator<Item = String>) {
    let session = client.client().clone();
    client.wait(|_| async move {
        let paths = names.map(|name| format!("{parent}/{name}"));
        let creates = paths.map(|path| session.create(&path, b"").send());
        for create in creates.collect::<Vec<_>>() {
            create.await.unwrap();
        }
    });
}

#[test]
fn more_children_than_a_page_are_listed_walked_and_deleted() {
    quorate_tests::subjects::each_product_shared(|server| {
        let client = crate::cli::run::plant(&server, "/paged/0999/below, /paged/0999!");
        plant_children(
            &client,
            "/paged",
            (0..2_100)
                .filter(|it| *it != 999)
                .map(|it| format!("{it:04}")),
        );
        let said = |line| crate::cli::run::said(&server, line);
        let mut names = client.children("/paged").unwrap().0;
        names.sort();
        assert_eq!(said("ls /paged"), names.join("\n") + "\n");
        assert_eq!(
            said("ls /paged -o json"),
            serde_json::to_string_pretty(&names).unwrap() + "\n"
        );
        assert_eq!(
            said("ls /paged -o csv"),
            format!("name\r\n{}\r\n", names.join("\r\n"))
        );
        names.insert(1_000, "0999/below".to_owned());
        let paths: Vec<_> = names.iter().map(|name| format!("/paged/{name}")).collect();
        assert_eq!(said("ls -R /paged"), paths.join("\n") + "\n");
        said("rm -r --yes /paged");
        assert_eq!(client.exists("/paged").unwrap(), None);
    });
}
