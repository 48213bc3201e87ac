//! Servers that are called one thing here and another there, and servers that move.

use quorate_ports::reserve_port;

use super::{all_serve, stop, three_with};
use crate::ensemble::scene::ensemble;
use crate::ensemble::words;

#[test]
fn servers_that_call_themselves_0_0_0_0_and_localhost_form_an_ensemble_one_after_the_other() {
    let mut ensemble = ensemble(3);
    let ids = ensemble.ids();
    let ports = [(); 3].map(|()| (reserve_port(), reserve_port()));
    for (writer, own_name) in [(1, "0.0.0.0"), (2, "localhost"), (3, "127.0.0.1")] {
        let line = |(id, (peers, election)): (&u64, &(u16, u16))| {
            let host = if *id == writer { own_name } else { "127.0.0.1" };
            let clients = ensemble.address(*id);
            format!("server.{id}={host}:{peers}:{election};{clients}")
        };
        let lines = ids.iter().zip(&ports).map(line).collect();
        ensemble.set_lines(writer, Some(lines));
    }
    // The next pod is started when this one is alive.
    for id in &ids {
        ensemble.spawn(*id).unwrap();
        words::wait_for(&ensemble, *id, "ruok", |answer| answer == "imok");
    }
    all_serve(&mut ensemble, &[]);
}

#[test]
fn an_ensemble_has_its_data_after_all_its_addresses_have_changed() {
    let mut ensemble = three_with("/before");
    stop(&mut ensemble, &[1, 2, 3]);
    for id in 1..=3 {
        ensemble.change_address(id);
    }
    ensemble.start().unwrap();
    all_serve(&mut ensemble, &["/before"]);
}
