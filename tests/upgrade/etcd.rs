//! The etcd API in an ensemble that has a server of a released version.

use quorate_tests::etcd::{Gateway, ensemble};

use super::released;

#[test]
#[ignore = "CI tier: needs a released binary"]
fn a_released_server_serves_the_api_together_with_current_ones() {
    let mut ensemble = ensemble(3);
    ensemble.launch(3).program = Some(released());
    ensemble.start().unwrap();
    let [one, three] = [1, 3].map(|id| Gateway::of(&ensemble, id));
    one.until_healthy();
    three.until_healthy();
    assert_eq!((one.put("a", "1"), three.put("a", "2")), (2, 3));
}
