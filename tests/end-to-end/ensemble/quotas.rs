//! `quorate quota` reports hard limits that some server would not enforce.

use std::time::Duration;

use quorate_tests::ensemble::Ensemble;
use quorate_tests::environment::isolated;
use quorate_tests::process::run;
use quorate_tests::server::quorate_binary;

use crate::ensemble::members::wait_for_vote;
use crate::ensemble::scene::ours;

/// Runs a command against server 1, checks its exit code, and returns its standard error.
fn warnings(ensemble: &Ensemble, words: &str, code: i32) -> String {
    let mut command = isolated(quorate_binary().unwrap());
    command.args(words.split(' '));
    command.arg(format!("--server={}", ensemble.address(1)));
    let done = run(command, "", Duration::from_secs(60)).unwrap();
    assert_eq!(done.code, Some(code), "{done:?}");
    done.stderr
}

#[test]
fn setting_a_hard_limit_fails_and_names_each_server_that_does_not_enforce_it() {
    let Some(ensemble) = ours(3) else {
        return;
    };
    let mut ensemble = ensemble.with("4lw.commands.whitelist", "srvr");
    ensemble.spawn(3).unwrap();
    ensemble.set("enforceQuota", "true");
    ensemble.start().unwrap();
    // A server that misses the bootstrap becomes a listed member a moment later.
    wait_for_vote(&ensemble, 1, 3);
    for words in [
        "create /a",
        "quota set /a --count 5",
        "quota set /a --hard-count none",
        "quota get /a",
    ] {
        assert_eq!(warnings(&ensemble, words, 0), "", "{words}");
    }
    let hard = [
        "quota set /a --hard-count 5",
        "quota set /a --hard-bytes 5",
        "quota get /a",
        "quota get",
    ];
    for words in hard {
        // `quota get` shows that the limits were stored nevertheless.
        let warning = warnings(&ensemble, words, words.contains("set").into());
        assert!(warning.contains("enforceQuota"), "{words}: {warning}");
        for id in ensemble.ids() {
            let is_named = warning.contains(&ensemble.address(id).to_string());
            assert_eq!(is_named, id == 3, "{words}: {warning}");
        }
    }
    ensemble.stop(3).unwrap();
    ensemble.start().unwrap();
    for words in hard {
        assert_eq!(warnings(&ensemble, words, 0), "", "{words}");
    }
}
