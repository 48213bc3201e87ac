//! The conversions between `Settings` and its released views.

use super::outcomes::{ALL_ON, OUTCOMES};
use super::*;

/// Valid values for the fields whose line in `OUTCOMES` is an error.
const FURTHER_LINES: &str = "reconfigEnabled=true
etcd.reconfigEnabled=true
etcd.metricsUrls=http://127.0.0.1:7, unix:///metrics";

fn load(lines: &str) -> Option<Settings> {
    let loaded = Files::with(&format!("{ALL_ON}{lines}\n")).load();
    loaded.ok().map(|(settings, _)| settings)
}

/// Returns settings that differ from `load("")` in one key each. `every_key_reaches_its_field` keeps the keys complete.
fn variants() -> Vec<Settings> {
    let lines = OUTCOMES.trim().lines().map(|row| case(row).0);
    let lines =
        lines.flat_map(|line| [line.replace("[quorum.]", ""), line.replace(['[', ']'], "")]);
    let mut variants: Vec<Settings> = lines.filter_map(|line| load(&line)).collect();
    assert!(variants.len() > 200, "{}", variants.len());
    variants.push(load(FURTHER_LINES).unwrap());
    variants
}

fn view(settings: &Settings) -> FullConfig {
    FullConfig::from_settings(settings, None)
}

#[test]
fn every_setting_survives_a_round_trip_through_the_views() {
    for settings in variants() {
        assert_eq!(view(&settings).to_settings(), settings);
    }
}

#[test]
fn the_views_answer_as_the_settings_do() {
    let mut all = variants();
    for standalone in [true, false] {
        let lines = format!(
            "initLimit=10\nsyncLimit=5\nserver.1=127.0.0.1:2888:3888\nstandaloneEnabled={standalone}\n"
        );
        let files = Files::with(&lines);
        files.write("data/myid", b"1");
        all.push(files.load().unwrap().0);
    }
    assert!(all.iter().any(Settings::is_ensemble));
    for settings in all {
        let config = view(&settings).config;
        assert_eq!(config.is_ensemble(), settings.is_ensemble());
        assert_eq!(config.this_member(), settings.this_member());
        assert_eq!(
            config.tls.certificates_are_asked_for(),
            settings.tls.certificates_are_asked_for()
        );
    }
}

#[test]
fn an_edit_of_any_public_field_reaches_the_settings() {
    // TLS is off in the second one, so that the edit also enables it.
    let origins = [load("").unwrap(), Settings::default()];
    for settings in variants() {
        for origin in &origins {
            let wanted = view(&settings);
            // `Debug` shows exactly the public fields. `PartialEq` would depend on the conversion under test.
            let expected = format!("{wanted:?}");
            let mut edited = view(origin);
            edited.config = wanted.config;
            let (to, from) = (&mut edited.extra, wanted.extra);
            to.memory_budget_bytes = from.memory_budget_bytes;
            to.bulk_writes_min = from.bulk_writes_min;
            to.zookeeper_port_enabled = from.zookeeper_port_enabled;
            to.admin_allowed_hosts = from.admin_allowed_hosts;
            to.history = from.history;
            to.backup_history = from.backup_history;
            to.archive_dir = from.archive_dir;
            to.archive_interval = from.archive_interval;
            to.archive_retention = from.archive_retention;
            to.etcd = from.etcd;
            assert_eq!(format!("{:?}", view(&edited.to_settings())), expected);
        }
    }
}

#[test]
fn config_load_warns_only_if_it_drops_a_setting() {
    let (kept, metrics_https) = ALL_ON.split_at(ALL_ON.find("metricsProvider.httpsPort").unwrap());
    for (line, is_dropped) in [
        ("tickTime=500", false),
        ("ssl.clientAuth=want", false),
        ("quorate.historyHours=77", true),
        ("quorate.zone=east", true),
        ("ssl.crlFile=/x", true),
        (metrics_https, true),
    ] {
        let files = Files::with(&format!("{kept}{line}\n"));
        let (_, warnings) = Config::load(Some(&files.path("zoo.cfg")), &[]).unwrap();
        let warns = texts(&files, &warnings)
            .concat()
            .contains("FullConfig::load");
        assert_eq!(warns, is_dropped, "{line}");
    }
}

#[test]
fn config_load_refuses_to_drop_a_setting_that_keeps_clients_out() {
    for line in [
        "admin.forceHttps=true",
        "ssl.clientIdentity=uri",
        "ssl.quorum.server.trustStore.location=/x",
    ] {
        let files = Files::with(&format!("{ALL_ON}{line}\n"));
        let file = files.path("zoo.cfg");
        assert!(Config::load(Some(&file), &[]).is_err(), "{line}");
        FullConfig::load(Some(&file), &[]).unwrap();
    }
}

#[test]
fn debug_output_has_no_secret() {
    let lines =
        "DigestAuthenticationProvider.superDigest=super:hunter2=\nssl.keyStore.password=hunter2";
    let settings = load(lines).unwrap();
    has(settings.super_digest.as_ref().unwrap().expose(), "hunter2");
    let output = format!("{settings:?} {:?}", view(&settings));
    assert!(!output.contains("hunter2"), "{output}");
}
