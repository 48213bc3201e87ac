//! Where `quorate undo` reads the past: files on this machine, or a server's admin port. Both give the same results.

use std::io::BufRead;
use std::path::{Path, PathBuf};

use quorate_server::config::FullConfig;
use quorate_server::repair::history::remote::receive_values;
use quorate_server::repair::history::{Excerpt, Moment, Overview, Timeline};

use super::admin_port::{AdminPort, DEFAULT_LIMIT, Login, is_host_and_port};
use super::files::Places;
use super::past;
use crate::{Exit, Failure, OrFail as _};

const CONTENT_TYPE: &str = "application/x-quorate-history";

#[derive(Clone, Debug, clap::Args)]
#[group(skip)]
pub(crate) struct HistorySource {
    /// Where the history is: a server's admin port as http(s)://HOST:8080, its zoo.cfg or data directory, an archive
    /// directory, or a backup
    #[arg(long, value_name = "PLACE")]
    pub(crate) from: PathBuf,
    /// Read the archive of the server that --from names, instead of its log
    #[arg(long)]
    pub(crate) archive: bool,
    /// Log directory, if separate from the data directory
    #[arg(long, value_name = "DIR")]
    log_dir: Option<PathBuf>,
}

impl HistorySource {
    /// `top` is an absolute znode path, or `etcd:` and a key prefix.
    pub(crate) fn overview(&self, top: &str, auth: &dyn Login) -> Result<Overview, Failure> {
        match self.is_remote() {
            true => Overview::receive(self.request(top, None, None, auth)?),
            false => self.open()?.overview(top),
        }
        .map_err(past::failure)
    }

    /// Long values are stubs, if the result says so.
    pub(crate) fn excerpt(
        &self,
        moment: Moment,
        top: &str,
        auth: &dyn Login,
    ) -> Result<Excerpt, Failure> {
        if !self.is_remote() {
            let excerpt = self.open()?.excerpt_with_digests(moment, top);
            return excerpt.map_err(past::failure);
        }
        let response = self.request(top, Some(moment), Some("digests"), auth)?;
        Excerpt::receive(response).map_err(past::failure)
    }

    /// Visits the values that the stubs of an excerpt stand for, and earlier ones.
    pub(crate) fn visit_values(
        &self,
        (moment, top): (Moment, &str),
        auth: &dyn Login,
        visit: impl FnMut(&[u8]) + Send + 'static,
    ) -> Result<(), Failure> {
        match self.is_remote() {
            true => receive_values(self.request(top, Some(moment), Some("only"), auth)?, visit),
            false => self.open()?.visit_values(moment, top, visit),
        }
        .map_err(past::failure)
    }

    /// `HOST:PORT` counts too, so that the error explains how to write it.
    fn is_remote(&self) -> bool {
        let place = &self.from;
        !place.exists() && (place.to_string_lossy().contains("://") || is_host_and_port(place))
    }

    fn open(&self) -> Result<Timeline, Failure> {
        match self.archive && !past::is_only_archive(&self.from) {
            true => archive_of(&self.from),
            false => past::open(&self.from, self.log_dir.as_deref()),
        }
    }

    fn request(
        &self,
        top: &str,
        moment: Option<Moment>,
        values: Option<&str>,
        auth: &dyn Login,
    ) -> Result<impl BufRead + use<>, Failure> {
        let mut query = form_urlencoded::Serializer::new(String::new());
        query.append_pair("path", top);
        query.extend_pairs(moment.map(|moment| match moment {
            Moment::At(time_ms) => ("at_ms", time_ms.to_string()),
            Moment::Before(zxid) => ("before", zxid.0.to_string()),
            _ => ("latest", "true".to_owned()),
        }));
        query.extend_pairs(self.archive.then_some(("archive", "true")));
        query.extend_pairs(values.map(|values| ("values", values)));
        let port = AdminPort::find(&self.from, auth)?;
        let command = format!("history?{}", query.finish());
        let response = port.download(&command, CONTENT_TYPE, DEFAULT_LIMIT);
        response.map_err(|failure| match failure.message.starts_with("Unknown command") {
            true => failure!(Other: "this server's version cannot send its history: run the command on the server, with \
                its zoo.cfg in place of the URL"),
            false => failure,
        })
    }
}

/// Opens the archive that a `zoo.cfg` names. It may hold earlier ensembles too.
fn archive_of(place: &Path) -> Result<Timeline, Failure> {
    let full = place.is_file().then(|| FullConfig::load(Some(place), &[]));
    let full = full.transpose().or_fail(Exit::Usage)?;
    let Some(root) = full.and_then(|(full, _)| full.config.archive_dir) else {
        bail!(Usage: "--archive: {} is not a zoo.cfg with quorate.archiveDir: pass the archive directory to --from",
            place.display());
    };
    let folders = Places::find(place, None)?.beside_a_server().ok();
    match folders.and_then(|folders| folders.identity()) {
        Some(server) => Timeline::of_own_archive(&root, server),
        None => Timeline::of_archive(&root),
    }
    .map_err(past::failure)
}
