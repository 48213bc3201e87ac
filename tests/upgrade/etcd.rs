//! The etcd API in an ensemble that has a server of a released version.

use quorate_tests::etcd::{Gateway, ensemble};
use quorate_tests::http;
use quorate_tests::server::has_etcd_and_extensions;
use quorate_tests::this_test::until;

use super::released;

#[test]
#[ignore = "CI tier: needs a released binary"]
fn a_released_server_keeps_the_api_closed_and_is_refused_once_that_has_opened() {
    let released = released();
    let mut ensemble = ensemble(3);
    ensemble.launch(3).program = Some(released.clone());
    if has_etcd_and_extensions(&released).unwrap() {
        // A release that has the API serves it together with this one.
        ensemble.start().unwrap();
        let [one, three] = [1, 3].map(|id| Gateway::of(&ensemble, id));
        one.until_healthy();
        three.until_healthy();
        assert_eq!((one.put("a", "1"), three.put("a", "2")), (2, 3));
        return;
    }
    // The released server must be a member first: it cannot take part in this version's bootstrap.
    for id in [1, 2] {
        ensemble.launch(id).program = Some(released.clone());
    }
    ensemble.start().unwrap();
    for id in [1, 2] {
        ensemble.stop(id).unwrap();
        ensemble.launch(id).program = None;
        ensemble.spawn(id).unwrap();
        ensemble.wait_until_all_serve().unwrap();
    }
    let one = Gateway::of(&ensemble, 1);
    until(|| match http::get(one.address, "/health") {
        Ok(answer) if answer.body.contains("server 3") && answer.body.contains("upgrade") => Ok(()),
        other => Err(format!("{other:?}")),
    });
    ensemble.stop(3).unwrap();
    ensemble.launch(3).program = None;
    ensemble.spawn(3).unwrap();
    one.until_healthy();
    assert_eq!(one.put("a", "1"), 2);

    ensemble.kill(3);
    ensemble.lose_data(3).unwrap();
    ensemble.launch(3).program = Some(released);
    // The first release asks for it.
    ensemble.launch(3).flags = vec!["--rejoin".to_owned()];
    ensemble.spawn(3).unwrap();
    until(|| {
        let logs = [1, 2, 3].map(|id| ensemble.log(id)).concat();
        logs.contains("of the peer protocol")
            .then_some(())
            .ok_or(logs)
    });
    one.until_healthy();
    assert_eq!(one.put("a", "2"), 3);
}
