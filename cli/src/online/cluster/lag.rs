//! Names the cause when followers do not store the leader's entries: their disks, their links, or the leader's links.

use quorate_server::health::diagnosis::Diagnosis;

use super::health::name;
use super::survey::Survey;

/// A disk that takes this long for a sync explains why its server has not caught up during the check.
const SLOW_SYNC_US: u64 = 500_000;

#[derive(Debug, PartialEq, Eq)]
enum Cause {
    /// The diagnosis already has a finding for it.
    Reported,
    Disk {
        sync_us: u64,
    },
    Link,
    /// The server sends no reports: it is ZooKeeper, or unreachable.
    Unknown,
}

fn cause(diagnosis: &Diagnosis, leader: Option<u64>, id: Option<u64>) -> Cause {
    let Some((id, member)) = id.and_then(|id| Some((id, diagnosis.members.get(&id)?))) else {
        return Cause::Unknown;
    };
    let mut faults = diagnosis.findings.iter().filter(|it| it.is_fault);
    if member.is_impaired && faults.any(|it| it.servers.contains(&id))
        || leader.is_some_and(|leader| member.broken_links.contains(&leader))
    {
        return Cause::Reported;
    }
    match member.sync_us {
        Some(sync_us @ SLOW_SYNC_US..) => Cause::Disk { sync_us },
        Some(_) if !member.is_impaired => Cause::Link,
        _ => Cause::Unknown,
    }
}

/// `behind` has each server's lag in changes, if it is not catching up.
pub(super) fn problems(survey: &Survey, behind: &[Option<i64>]) -> Vec<String> {
    let leader = survey.leader().map(|leader| leader.id);
    let (mut problems, mut starved) = (Vec::new(), Vec::new());
    for (server, lag) in survey.servers.iter().zip(behind) {
        let Some(lag) = lag else { continue };
        let mut states = survey.states.iter();
        let text = match states.any(|it| Some(it.id) == server.id && it.zxid == 0) {
            true => format!("{} has acknowledged nothing to this leader", name(server)),
            false => format!("{} is {lag} changes behind", name(server)),
        };
        match cause(&survey.diagnosis, leader, server.id) {
            Cause::Reported => {}
            Cause::Disk { sync_us } => problems.push(format!(
                "{text}, and its disk takes {} ms per sync: check the volume",
                sync_us / 1000
            )),
            Cause::Link => starved.push((name(server), text)),
            Cause::Unknown => problems.push(format!("{text} and is not catching up")),
        }
    }
    let advice = "check the bandwidth and packet loss";
    match (leader, &*starved) {
        (Some(leader), [_, _, ..]) => {
            let names = Vec::from_iter(starved.into_iter().map(|(name, _)| name)).join(", ");
            problems.push(format!(
                "the links of the leader, server {leader}, do not deliver its entries to {names}: {advice}"
            ));
        }
        _ => problems.extend(starved.iter().map(|(_, text)| {
            format!("{text} although its disk is fast: {advice} of its link to the leader")
        })),
    }
    problems
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lag_is_blamed_on_the_link_only_if_the_disk_is_known_to_be_fast() {
        let diagnosis = serde_json::json!({ "members": {
            "2": { "sync_us": 900 },
            "3": { "sync_us": 2_000_000 },
            "4": { "sync_us": 900, "broken_links": [1] },
            "5": {},
        } });
        let diagnosis: Diagnosis = serde_json::from_value(diagnosis).unwrap();
        let causes = [2, 3, 4, 5, 6].map(|id| cause(&diagnosis, Some(1), Some(id)));
        let disk = Cause::Disk { sync_us: 2_000_000 };
        assert_eq!(
            causes,
            [
                Cause::Link,
                disk,
                Cause::Reported,
                Cause::Unknown,
                Cause::Unknown
            ]
        );
    }
}
