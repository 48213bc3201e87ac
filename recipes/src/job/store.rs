//! Reads and writes a job's record: its own znode with the latest run, and the child `periods` with the history.
//!
//! Requests are repeated through an outage, also in a new session. Every write is conditional on the versions of both.

use quorate_client::{AclEntry, Client, Outcome, Perms, Reason};

use crate::job::rules::history::History;
use crate::job::rules::latest::JobStatus;
use crate::job::rules::record::Record;
use crate::lock::layout::naming::Child;
use crate::lock::layout::stop_reason::StopReason;
use crate::shared::directory::{Kind, claim_with_acl, refuse_others};
use crate::shared::retry::Retry;
use crate::shared::waiting;
use crate::{Error, Lease};

/// The servers accept a request of 1 MiB by default. Checkpoints are dropped from the history to stay below this.
const RECORD_BYTES_MAX: usize = 1_000_000;

#[derive(Clone, Debug)]
pub(crate) struct Store {
    pub(crate) client: Client,
    pub(crate) path: String,
    /// The ACL of the job's znode, if it has to be created.
    pub(crate) acl: Vec<AclEntry>,
}

/// A record as it was read or written.
#[derive(Clone, Debug, Default)]
pub(crate) struct Stored {
    pub(crate) record: Record,
    history_version: i32,
}

impl Store {
    fn history_path(&self) -> String {
        format!("{}/periods", self.path)
    }

    /// Reads only the history.
    pub(crate) async fn read_history(&self) -> Result<Stored, Error> {
        let (client, path, mut stored) = (&self.client, self.history_path(), Stored::default());
        let (data, stat) = match waiting::read(client, || client.get(&path)).await {
            Err(error) if error.is(Reason::NoNode) => return Ok(stored),
            read => read?,
        };
        let history = History::parse(&data).ok_or_else(|| Error::Foreign {
            path,
            found: format!(
                "{} bytes of unrecognized data, possibly from a later release,",
                data.len()
            ),
            wanted: "the history of a periodic job",
        })?;
        (stored.record.history, stored.history_version) = (Some(history), stat.version);
        Ok(stored)
    }

    /// Adds the latest run to a history that was just read. A job that does not exist has none.
    pub(crate) async fn read_latest(&self, stored: &mut Stored) -> Result<(), Error> {
        let client = &self.client;
        let (data, stat) = match waiting::read(client, || client.get(&self.path)).await {
            Err(error) if error.is(Reason::NoNode) => return Ok(()),
            read => read?,
        };
        (stored.record.latest, stored.record.version) =
            (parse_latest(&self.path, &data)?, stat.version);
        Ok(())
    }

    pub(crate) async fn read(&self) -> Result<Stored, Error> {
        let mut stored = self.read_history().await?;
        self.read_latest(&mut stored).await?;
        Ok(stored)
    }

    /// Creates the job's znode if it is missing. Fails if a plain lock has contenders there, which a job would not exclude.
    pub(crate) async fn claim(&self) -> Result<(), Error> {
        let client = &self.client;
        let names = match waiting::read(client, || client.children(&self.path)).await {
            Err(error) if error.is(Reason::NoNode) => {
                return claim_with_acl(client, &self.path, Kind::PeriodicJob, &self.acl).await;
            }
            listed => listed?.0,
        };
        match names
            .iter()
            .any(|it| matches!(Child::of(it), Child::Contender(_)))
        {
            false => Ok(()),
            true => Err(Error::OtherRecipe {
                path: self.path.clone(),
                wanted: Kind::PeriodicJob,
                found: Kind::Lock,
            }),
        }
    }

    /// Applies `change` to the record and stores the result. After a conflict or a lost response, it reads the record and
    /// applies `change` again. With a `fence`, it fails unless that holder's znode exists.
    ///
    /// Cancel safe: `stored` may then be outdated, which the next write finds.
    pub(crate) async fn update<T>(
        &self,
        stored: &mut Stored,
        fence: Option<&Lease>,
        mut change: impl FnMut(&mut Record) -> T,
    ) -> Result<T, Error> {
        let (client, mut retry) = (&self.client, Retry::new(&self.client));
        loop {
            let mut record = stored.record.clone();
            let result = change(&mut record);
            if record == stored.record {
                return Ok(result);
            }
            match Box::pin(self.write(stored, record, fence)).await {
                Ok(written) => {
                    *stored = written;
                    return Ok(result);
                }
                Err(Error::Client(error)) if is_conflict(&error) => {
                    retry.pause_if_refused(&error).await;
                }
                Err(error) => return Err(error),
            }
            // The server of a new connection may lag behind this runner's earlier writes.
            waiting::read(client, || client.sync(&self.path)).await?;
            *stored = Box::pin(self.read()).await?;
        }
    }

    /// Makes one attempt to replace `old`.
    pub(crate) async fn write(
        &self,
        old: &Stored,
        mut record: Record,
        fence: Option<&Lease>,
    ) -> Result<Stored, Error> {
        let (path, version) = (self.history_path(), old.record.version);
        let unwritable = |error: serde_json::Error| Error::Unwritable {
            path: self.path.clone(),
            what: error.to_string(),
        };
        let latest = record
            .latest
            .as_ref()
            .filter(|_| record.latest != old.record.latest);
        let latest = latest
            .map(JobStatus::encode)
            .transpose()
            .map_err(unwritable)?;
        let room = RECORD_BYTES_MAX.saturating_sub(latest.as_ref().map_or(0, Vec::len));
        let history =
            encode_within(record.history.get_or_insert_default(), room).map_err(unwritable)?;
        let mut write = fence.map_or_else(|| self.client.transaction(), Lease::transaction);
        write = match &latest {
            Some(data) => write.set(&self.path, data).if_version(version),
            None => write.check(&self.path).if_version(version),
        };
        let (write, history_version) = match old.record.history {
            Some(_) => {
                let set = write.set(&path, history).if_version(old.history_version);
                (set, old.history_version.wrapping_add(1))
            }
            None => (
                write
                    .create(&path, history)
                    .acl(self.inherited_acl().await?),
                0,
            ),
        };
        match write.await {
            Ok(_) => record.version = version.wrapping_add(latest.is_some().into()),
            Err(error)
                if fence.is_some()
                    && error.target().index() == Some(0)
                    && error.is(Reason::NoNode) =>
            {
                let (path, reason) = (self.path.clone(), StopReason::NodeDeleted);
                return Err(Error::Lost { path, reason });
            }
            Err(error) => return Err(error.into()),
        }
        Ok(Stored {
            record,
            history_version,
        })
    }

    /// Returns the ACL of the job's znode, which an operator may have set. Without the ADMIN permission its digests are
    /// masked, and this client's own login takes their place, unless the client may be writing without one.
    async fn inherited_acl(&self) -> Result<Vec<AclEntry>, Error> {
        let acl = match waiting::read(&self.client, || self.client.acl(&self.path)).await {
            Err(error) if error.is(Reason::NoAuth) => return Ok(self.acl.clone()),
            read => read?.0,
        };
        let is_masked =
            |it: &AclEntry| matches!(it.grantee(), ("digest", id) if id.ends_with(":x"));
        let needs_no_login = |it: &AclEntry| {
            matches!(it.grantee().0, "world" | "ip") && it.perms.intersects(Perms::WRITE)
        };
        if acl.iter().any(is_masked) && acl.iter().any(needs_no_login) {
            return Ok(self.acl.clone());
        }
        let unmasked = |it: AclEntry| {
            if is_masked(&it) {
                AclEntry::new(it.perms, "auth", "")
            } else {
                it
            }
        };
        Ok(acl.into_iter().map(unmasked).collect())
    }
}

/// Decodes the data of a job's znode; `None` if the job has never run. What cannot be read may say that a period is done.
pub(crate) fn parse_latest(path: &str, data: &[u8]) -> Result<Option<JobStatus>, Error> {
    refuse_others(path, data, Kind::PeriodicJob)?;
    JobStatus::parse(data).map_err(|error| Error::Foreign {
        path: path.to_owned(),
        found: format!("{} bytes of unrecognized data ({error})", data.len()),
        wanted: "a periodic job record",
    })
}

/// Returns true if the write should be repeated on the record as it is now.
fn is_conflict(error: &quorate_client::Error) -> bool {
    let reasons = [Reason::BadVersion, Reason::NodeExists, Reason::NoNode];
    reasons.into_iter().any(|it| error.is(it))
        || error.is_retryable()
        || error.needs_new_session()
        || error.outcome() == Outcome::Unknown
}

/// Encodes the history, without as many of its oldest checkpoints as exceed `bytes`.
fn encode_within(history: &mut History, bytes: usize) -> serde_json::Result<Vec<u8>> {
    loop {
        let data = serde_json::to_vec(history)?;
        let mut checkpoints = history.entries.iter_mut().map(|it| &mut it.progress);
        if data.len() <= bytes || checkpoints.find_map(Option::take).is_none() {
            return Ok(data);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::JobState;

    #[test]
    fn a_record_of_release_0_6_has_its_local_period() {
        let sample = include_bytes!("samples/record-with-zone.json");
        let status = parse_latest("/job", sample).unwrap().unwrap();
        assert_eq!(
            (&*status.period, status.state),
            ("2026-12-22", JobState::Done)
        );
        assert_eq!(status.zone.as_deref(), Some("America/New_York"));
        assert_eq!(
            parse_latest("/job", &status.encode().unwrap()).unwrap(),
            Some(status)
        );
    }

    #[test]
    fn only_an_empty_znode_or_a_mark_has_never_run() {
        for nothing in [&b""[..], br#"{"recipe":"periodic-job"}"#] {
            assert_eq!(parse_latest("/job", nothing).unwrap(), None);
        }
        for bad in [
            &b"{}"[..],
            b"5",
            b"\xff",
            br#"{"recipe":"lock","period":"1"}"#,
        ] {
            assert!(parse_latest("/job", bad).is_err());
        }
    }
}
