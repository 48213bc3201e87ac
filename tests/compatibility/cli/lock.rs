//! Locks and elections around commands, and who holds them.

use std::process::Stdio;

use quorate_client::blocking::Client;
use quorate_tests::process::Signal;
use quorate_tests::server::quorate_binary;
use quorate_tests::subjects::{Server, each_product_shared};
use quorate_tests::this_test::{assert_begins, assert_has, assert_names, until};
use rustix::process::{Pid, test_kill_process};

use crate::cli::run::{Running, Words, program, quorate, quorate_fed, refused, said};

/// The complaint of one that has given up.
fn not_obtained(server: &Server, line: &str) -> String {
    let done = quorate(server, line);
    assert_eq!((done.code, &*done.stdout), (Some(124), ""), "{done:?}");
    done.stderr
}

/// One whose command says that it is held.
fn holding(server: &Server, arguments: impl Into<Words>) -> Running {
    let mut running = Running::start(server, arguments);
    assert_eq!(running.line(), "held");
    running
}

/// Tells it to end, which it does by that signal.
fn terminate(running: Running) {
    running.signal(Signal::TERM);
    assert_eq!(running.end().0, Some(143));
}

fn wait_for_queue(server: &Server, path: &str, names: &[&str]) {
    until(|| {
        let seen = quorate(server, format!("who {path} -o raw")).stdout;
        let seen = seen.lines().filter_map(|line| line.split('\t').nth(1));
        let seen: Vec<_> = seen.map(str::to_owned).collect();
        match seen == names {
            true => Ok(()),
            false => Err(format!("{seen:?}, not {names:?}")),
        }
    });
}

#[test]
fn a_command_has_its_input_the_token_and_its_own_exit_code() {
    each_product_shared(|server| {
        let script =
            "cat; echo $QUORATE_LOCK_PATH $QUORATE_LEASE_MS; echo $QUORATE_LOCK_TOKEN; exit 7";
        let mut tokens = Vec::new();
        for _ in 0..2 {
            let done = quorate_fed(&server, ("lock /lock/code -- sh -c", script), "in\n");
            assert_eq!((done.code, &*done.stderr), (Some(7), ""));
            let lines: Vec<_> = done.stdout.lines().collect();
            assert_eq!(lines[..2], ["in", "/lock/code 10000"]);
            tokens.push(lines[2].parse::<u64>().unwrap());
        }
        assert!(tokens[0] < tokens[1], "{tokens:?}");
    });
}

#[test]
fn exit_codes_are_those_of_env_and_timeout() {
    each_product_shared(|server| {
        for (words, code) in [
            ("sh -c 'kill -9 $$'", 137),
            ("/", 126),
            ("no-such-command", 127),
            ("./no-such-command -x", 127),
        ] {
            let done = quorate(&server, format!("lock /lock/codes -- {words}"));
            assert_eq!((done.code, &*done.stdout), (Some(code), ""), "{words:?}");
        }
        // Words behind the command are its own, with or without the dashes.
        said(
            &server,
            "lock /lock/codes --wait 500000000000y --grace 500000000000y -- true",
        );
        let echoed = said(&server, "lock /lock/codes echo --wait -o");
        assert_eq!(echoed, "--wait -o\n");
    });
}

#[test]
fn who_waits_is_seen_and_gives_its_place_up_when_told() {
    each_product_shared(|server| {
        let path = "/lock/wait";
        let script = "'echo held; read line; sleep 60'";
        let holder = holding(&server, format!("lock {path} --id one -- sh -c {script}"));
        let complaint = not_obtained(&server, "lock /lock/wait --wait 0 -- true");
        assert_names(&complaint, &["/lock/wait", " one"]);
        let facts = ["/lock/wait", "200ms", " one"];
        // Where the session takes all of that time, it is as above.
        until(|| {
            let complaint = not_obtained(&server, "lock /lock/wait --wait 200ms -- true");
            facts
                .iter()
                .all(|fact| complaint.contains(fact))
                .then_some(())
                .ok_or(complaint)
        });
        let waiting = Running::start(&server, "lock /lock/wait --id two -- true");
        wait_for_queue(&server, path, &["one", "two"]);
        waiting.signal(Signal::TERM);
        assert_eq!(waiting.end(), (Some(143), String::new()));
        wait_for_queue(&server, path, &["one"]);
        terminate(holder);
        let free = quorate(&server, "lock /lock/wait --wait 0 -- echo free");
        assert_eq!(
            (free.code, &*free.stdout, &*free.stderr),
            (Some(0), "free\n", "")
        );
    });
}

#[test]
fn who_runs_a_periodic_job_is_seen_by_the_path_of_the_job() {
    each_product_shared(|server| {
        let record = r#"{"recipe":"periodic-job"}"#;
        said(&server, ("create -p /lock/job", record));
        let holder = holding(
            &server,
            "lock /lock/job/lock --id runner -- sh -c 'echo held; read line; sleep 60'",
        );
        wait_for_queue(&server, "/lock/job", &["runner"]);
        terminate(holder);
    });
}

#[test]
fn what_a_command_leaves_behind_ends_before_the_next_has_the_lock() {
    each_product_shared(|server| {
        // In a session of its own, and deaf: no signal to a process group gets there.
        let daemon = "trap \"\" TERM HUP; echo $$; exec sleep 60 >/dev/null 2>&1";
        // The substitution ends when the daemon is deaf, and has said who it is.
        let script = format!("id=$(setsid sh -c '{daemon}' &); echo $id; exit 3");
        let done = quorate(
            &server,
            (
                "lock /lock/left --stop-background --grace 200ms -- sh -c",
                &*script,
            ),
        );
        assert_eq!(done.code, Some(3), "{}", done.stderr);
        let id = Pid::from_raw(done.stdout.trim().parse().unwrap()).unwrap();
        assert!(test_kill_process(id).is_err(), "it lives");
    });
}

#[test]
fn the_end_of_a_pipe_is_read_before_it_is_told_to_stop() {
    each_product_shared(|server| {
        let script = "'(sleep 0.3; echo late) & exit 0'";
        let late = said(&server, format!("lock /lock/pipe -- sh -c {script}"));
        assert_eq!(late, "late\n");
    });
}

#[test]
fn a_signal_is_for_the_command_and_nohup_for_both() {
    each_product_shared(|server| {
        let script = "trap 'echo told; exit 5' TERM; echo held; while :; do sleep 0.05; done";
        let mut holder = holding(&server, ("lock /lock/signal -- sh -c", script));
        holder.signal(Signal::TERM);
        assert_eq!(holder.line(), "told");
        assert_eq!(holder.end().0, Some(5));

        let mut nohup = program("nohup", &server.address().to_string());
        let script = "echo held; sleep 0.5; echo on";
        let lock = ["lock", "/lock/signal", "--", "sh", "-c", script];
        nohup.arg(quorate_binary().unwrap()).args(lock);
        let mut holder = Running::of(nohup.stdin(Stdio::null()));
        assert_eq!(holder.line(), "held");
        holder.signal(Signal::HUP);
        assert_eq!(holder.line(), "on");
        assert_eq!(holder.end().0, Some(0));
    });
}

#[test]
fn a_revoked_lock_is_given_back_with_the_reason_in_the_last_words() {
    each_product_shared(|server| {
        let line = "lock /lock/revoke -- sh -c 'echo held; exec sleep 60'";
        let holder = holding(&server, line);
        let line = "revoke /lock/revoke --reason 'disk\u{1b}[31m full'";
        let said_so = said(&server, line);
        assert_names(&said_so, &["released"]);
        let (code, why) = holder.end();
        assert_eq!(code, Some(123));
        let reason = "revoked: disk\\x1b[31m full";
        assert_has(&why, reason);
        let complaint = refused(&server, "revoke /lock/revoke", 6);
        assert_has(&complaint, "/lock/revoke");

        let deaf = "echo held; trap '' TERM; sleep 60";
        let holder = holding(&server, ("lock /lock/revoke -- sh -c", deaf));
        let complaint = refused(&server, "revoke /lock/revoke --force", 2);
        assert_names(&complaint, &["/lock/revoke", "running"]);
        said(&server, "revoke /lock/revoke --force --yes");
        let (code, why) = holder.end();
        assert_eq!(code, Some(123), "{why}");
        assert_names(
            &why,
            &[&quorate_recipes::StopReason::NodeDeleted.to_string()],
        );
    });
}

#[test]
fn so_many_hold_a_semaphore() {
    each_product_shared(|server| {
        let start = |id| {
            let script = "'echo held; exec sleep 60'";
            let lock = format!("lock /lock/many --limit 2 --id {id} -- sh -c {script}");
            holding(&server, lock)
        };
        let (one, two) = (start("one"), start("two"));
        wait_for_queue(&server, "/lock/many", &["one", "two"]);
        not_obtained(&server, "lock /lock/many --limit 2 --wait 0 -- true");
        let complaint = refused(&server, "lock /lock/many --limit 3 -- true", 125);
        assert_names(&complaint, &["/lock/many", " 2 ", " 3"]);
        let complaint = refused(&server, "revoke /lock/many", 2);
        assert_names(&complaint, &["--id", "one, two"]);
        said(&server, "revoke /lock/many --id two");
        assert_eq!(two.end().0, Some(123));
        terminate(one);
    });
}

#[test]
fn without_a_command_the_token_is_printed_and_the_lock_held_until_told() {
    each_product_shared(|server| {
        let mut holder = Running::start(&server, "lock /lock/bare --id me");
        let token: u64 = holder.line().parse().unwrap();
        let seen = said(&server, "who /lock/bare -o raw");
        assert_begins(&seen, &format!("holds\tme\t{token}\t"));
        holder.signal(Signal::TERM);
        assert_eq!(holder.end(), (Some(0), String::new()));
    });
}

#[test]
fn a_leader_hands_over_steps_down_and_stands_again() {
    each_product_shared(|server| {
        let path = "/elect/billing";
        let start = |id: &str| {
            let script = format!("'echo {id} leads; exec sleep 60'");
            let elect = format!("elect {path} --id {id} --value here -- sh -c {script}");
            Running::start(&server, elect)
        };
        let mut observer = Running::start(&server, format!("elect {path} --observe -o json"));
        assert_has(&observer.line(), "\"event\":\"vacant\"");
        let mut one = start("one");
        assert_eq!(one.line(), "one leads");
        let elected = observer.line();
        assert_has(&elected, "\"identity\":\"one\"");
        assert_has(&elected, "\"value\":\"here\"");
        let mut two = start("two");
        wait_for_queue(&server, path, &["one", "two"]);
        let complaint = refused(&server, format!("transfer {path} --to three"), 6);
        assert_names(&complaint, &["three", "/elect/billing", "two"]);
        let moved = said(&server, format!("transfer {path} --to two"));
        assert_eq!(moved, "two leads\n");
        assert_eq!(two.line(), "two leads");
        wait_for_queue(&server, path, &["two", "one"]);
        let left = said(&server, format!("step-down {path}"));
        assert_eq!(left, "two has stepped down\n");
        assert_eq!(one.line(), "one leads");
        wait_for_queue(&server, path, &["one", "two"]);
        terminate(two);
        terminate(one);
    });
}

#[test]
fn a_leader_that_is_told_to_end_while_it_steps_down_does_not_stand_again() {
    each_product_shared(|server| {
        // It ends at the second SIGTERM.
        let script = "trap \"trap - TERM; echo told\" TERM; echo leads; while :; do sleep 0.05; done 2>/dev/null";
        let elect = format!("elect /elect/told --grace 60s -- sh -c '{script}'");
        let mut leader = Running::start(&server, elect);
        assert_eq!(leader.line(), "leads");
        let asks = Running::start(&server, "step-down /elect/told");
        assert_eq!(leader.line(), "told");
        leader.signal(Signal::TERM);
        let (code, said) = leader.end();
        assert_eq!(code, Some(128 + 15), "{said}");
        assert!(!said.contains("rejoining the election"), "{said}");
        assert_eq!(asks.end().0, Some(0));
    });
}

#[test]
fn elect_without_a_command_campaigns_and_observe_does_not() {
    each_product_shared(|server| {
        let path = "/elect/bare";
        let mut observer = Running::start(&server, format!("elect {path} --observe -o json"));
        assert_has(&observer.line(), "\"event\":\"vacant\"");
        let mut leader = Running::start(&server, format!("elect {path} --id me"));
        let token: u64 = leader.line().parse().unwrap();
        assert_has(&observer.line(), &format!("\"token\":{token}"));
        wait_for_queue(&server, path, &["me"]);
        leader.signal(Signal::TERM);
        assert_eq!(leader.end().0, Some(0));
        assert_has(&observer.line(), "\"event\":\"vacant\"");
    });
}

#[test]
fn a_leader_whose_command_ends_by_itself_ends_with_its_code() {
    each_product_shared(|server| {
        for code in [0, 4] {
            let done = quorate(&server, format!("elect /elect/once -- sh -c 'exit {code}'"));
            assert_eq!(done.code, Some(code), "{}", done.stderr);
        }
    });
}

#[test]
fn holders_of_other_libraries_are_shown_and_waited_for() {
    let uuid = "0b9a3c55-7c4b-4e0e-8c8a-0123456789ab";
    let short = uuid.replace('-', "");
    each_product_shared(|server| {
        let client = Client::connect(&server.address().to_string()).unwrap();
        client.create("/other", "").unwrap();
        for (number, name, data) in [
            (1, format!("_c_{uuid}-lock-"), "10.0.0.7"),
            (2, format!("_c_{short}-lock-"), ""),
            (3, format!("{short}__lock__"), "host-7"),
            (4, "x-0101091400100007-".to_owned(), ""),
            (5, format!("_c_{uuid}-latch-"), "latch"),
        ] {
            let path = format!("/other/{number}");
            client.create(&path, "").unwrap();
            let seat = format!("{path}/{name}");
            let seat = client.wait(|c| c.create(&seat, data).ephemeral().sequential());
            let seen = said(&server, format!("who {path} -o raw"));
            let data = if data.is_empty() { "-" } else { data };
            assert_begins(&seen, &format!("holds\t{data}\t-\t"));
            if !name.contains("latch") {
                not_obtained(&server, &format!("lock {path} --wait 0 -- true"));
            }
            client.delete(&seat.unwrap().path).unwrap();
        }
    });
}

#[test]
fn of_several_readers_only_the_one_that_is_named_is_asked_to_give_back() {
    each_product_shared(|server| {
        let client = Client::connect(&server.address().to_string()).unwrap();
        client
            .create("/readers", r#"{"recipe":"read-write-lock"}"#)
            .unwrap();
        let name = "/readers/_c_00112233445566778899aabbccddeeff-__READ__";
        let seats = ["ann", "bob"].map(|who| {
            let seat = client.wait(|c| c.create(name, who).ephemeral().sequential());
            seat.unwrap().path
        });
        said(&server, "revoke /readers --id bob --wait 0");
        assert_eq!(
            seats.map(|seat| client.get(&seat).unwrap().0),
            ["ann", "__REVOKE__"]
        );
    });
}

#[test]
fn who_tells_holder_from_waiter_in_a_directory_with_data_and_ends_where_two_recipes_share_one() {
    each_product_shared(|server| {
        let client = Client::connect(&server.address().to_string()).unwrap();
        let stand = |seat: &str, who: &'static str| {
            client
                .wait(|c| c.create(seat, who).ephemeral().sequential())
                .unwrap()
        };
        client.create("/noted", "hello").unwrap();
        stand("/noted/a__lock__", "ann");
        stand("/noted/b__lock__", "bob");
        let seen = said(&server, "who /noted -o raw");
        assert_begins(&seen, "holds\tann\t");
        assert_has(&seen, "waits\tbob\t");
        client.create("/mixed", "").unwrap();
        stand("/mixed/latch-", "ann");
        stand("/mixed/a__READ__", "bob");
        assert_has(&refused(&server, "who /mixed", 7), "/mixed");
    });
}

#[test]
fn who_says_what_is_there_instead_of_a_lock() {
    each_product_shared(|server| {
        let complaint = refused(&server, "who /nowhere", 6);
        assert_names(&complaint, &["/nowhere", "no such znode"]);
        let complaint = refused(&server, "who /zookeeper", 6);
        assert_names(&complaint, &["/zookeeper", "0 bytes", "config, quota"]);
    });
}
