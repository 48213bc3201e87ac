//! This host's time zones, by the text that a job's record stores: a name from the tz database, or a POSIX rule such as `CET-1CEST,M3.5.0,M10.5.0/3`.

use std::path::Path;
use std::{env, fs};

use jiff::tz::{self, TimeZone, TimeZoneDatabase};
use jiff::{SignedDuration, Timestamp};

use crate::job::rules::zone::{Offsets, TABLE_RANGE, UTC_NAMES, Zones, look_up};

const UTC: &str = UTC_NAMES[0];
const SYSTEM_ZONE: &str = "/etc/localtime";

/// This host's zones around a Unix time.
pub(crate) struct HostZones(pub(crate) i64);

impl Zones for HostZones {
    fn find(&self, name: &str) -> Option<Offsets> {
        let zone = resolve(name)?;
        let from = Timestamp::from_second((self.0 + TABLE_RANGE.start).max(0)).ok()?;
        let transitions = zone.following(from);
        let transitions =
            transitions.map(|it| (it.timestamp().as_second(), it.offset().seconds().into()));
        let offsets = Offsets {
            first: zone.to_offset(from).seconds().into(),
            transitions: transitions
                .take_while(|it| it.0 < self.0 + TABLE_RANGE.end)
                .collect(),
        };
        Some(offsets).filter(Offsets::is_valid)
    }

    fn own(&self) -> (String, Offsets) {
        let name = of_cron();
        let offsets = look_up(self, &name).unwrap_or_default();
        (name, offsets)
    }
}

/// Looks up a zone in the host's database, which cron uses too, or else in the built-in copy.
fn resolve(zone: &str) -> Option<TimeZone> {
    let found = tz::db().get(zone);
    let found = found.or_else(|_| TimeZoneDatabase::bundled().get(zone));
    found.or_else(|_| TimeZone::posix(zone)).ok()
}

/// Returns the zone by which cron schedules this process: that of `CRON_TZ`, `TZ` or the system.
fn of_cron() -> String {
    let cron = env::var("CRON_TZ").ok().filter(|it| !it.is_empty());
    let setting = cron.or_else(|| env::var("TZ").ok());
    of_setting(setting.as_deref().unwrap_or(SYSTEM_ZONE))
}

/// An empty or invalid setting means UTC, as it does for the C library.
fn of_setting(setting: &str) -> String {
    let setting = setting.trim_start_matches(':');
    let zone = match setting.starts_with('/') {
        true => of_file(Path::new(setting)),
        false => Some(setting.to_owned()),
    };
    let zone = zone.filter(|it| resolve(it).is_some());
    zone.unwrap_or_else(|| UTC.to_owned())
}

/// Returns the name of the zone that `file` links to, or else the rule in its last line (RFC 8536, section 3.3).
fn of_file(file: &Path) -> Option<String> {
    let contents = fs::read(file).ok()?;
    let actual = TimeZone::tzif("local", &contents).ok()?;
    // A container may have its host's file mounted over the link's target, so only the built-in copy can confirm the name.
    let is_actual = |name: &&str| {
        let season = |days: i64| Timestamp::now() + SignedDuration::from_hours(24 * days);
        let mut seasons = [0, 91, 182, 273].map(season).into_iter();
        let named = TimeZoneDatabase::bundled().get(name);
        named.is_ok_and(|it| seasons.all(|at| it.to_offset(at) == actual.to_offset(at)))
    };
    let target = fs::canonicalize(file).ok()?;
    let name = target.to_str().and_then(|it| it.rsplit_once("zoneinfo/"));
    let rule = || str::from_utf8(contents.rsplit(|it| *it == b'\n').nth(1)?).ok();
    let zone = name.map(|it| it.1).filter(is_actual).or_else(rule);
    zone.map(|it| if it == "UTC0" { UTC } else { it }.to_owned())
}

#[cfg(all(test, unix))]
mod tests {
    use super::*;

    /// A file of version 2 with one fixed offset. `name` has three letters.
    fn fixed(hours_east: i32, name: &str) -> Vec<u8> {
        let counts = [0_u32, 0, 0, 0, 1, 4].map(u32::to_be_bytes).concat();
        let (offset, zone) = ((hours_east * 3600).to_be_bytes(), format!("\0\0{name}\0"));
        let part = [&b"TZif2"[..], &[0; 15], &counts, &offset, zone.as_bytes()].concat();
        let rule = format!("\n{name}{}\n", -hours_east);
        [&part[..], &part, rule.as_bytes()].concat()
    }

    #[test]
    fn a_table_has_the_offsets_of_its_zone_for_years() {
        let now = "2027-01-10T00:00Z"
            .parse::<Timestamp>()
            .unwrap()
            .as_second();
        for name in [
            "Europe/Helsinki",
            "Australia/Lord_Howe",
            "AAA0BBB,M3.5.0,M10.5.0",
        ] {
            let (table, zone) = (HostZones(now).find(name).unwrap(), resolve(name).unwrap());
            for time in (now + TABLE_RANGE.start..now + TABLE_RANGE.end).step_by(500_000) {
                let offset = zone.to_offset(Timestamp::from_second(time).unwrap());
                assert_eq!(table.at(time), i64::from(offset.seconds()), "{name} {time}");
            }
        }
        assert_eq!(HostZones(now).find("../Mars"), None);
    }

    #[test]
    fn a_setting_is_stored_as_a_name_or_rule_that_other_hosts_can_resolve() {
        let directory = tempfile::tempdir().unwrap();
        let linked_to = |name: &str| {
            let target = directory.path().join(name);
            fs::create_dir_all(target.parent().unwrap()).unwrap();
            fs::write(&target, fixed(9, "JST")).unwrap();
            let link = directory.path().join(name.replace('/', "-") + ".link");
            std::os::unix::fs::symlink(target, &link).unwrap();
            link.display().to_string()
        };
        for (setting, expected) in [
            (":Europe/Helsinki", "Europe/Helsinki"),
            ("AAA0BBB,M3.5.0,M10.5.0", "AAA0BBB,M3.5.0,M10.5.0"),
            (&linked_to("zoneinfo/Asia/Tokyo"), "Asia/Tokyo"),
            (&linked_to("zoneinfo/Etc/UTC"), "JST-9"),
            (&linked_to("copy"), "JST-9"),
            ("/nonexistent", UTC),
            ("Mars/Olympus", UTC),
            ("", UTC),
        ] {
            assert_eq!(of_setting(setting), expected, "{setting}");
        }
        let copy = directory.path().join("utc");
        fs::write(&copy, fixed(0, "UTC")).unwrap();
        assert_eq!(of_file(&copy).as_deref(), Some(UTC));
    }
}
