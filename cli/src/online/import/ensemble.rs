//! Lines become writes to an ensemble that runs, in their order and many at a time.

use std::io::BufRead;

use clap::ArgMatches;
use quorate_client::{Client, Error, Reason};
use quorate_protocol::AclEntry;
use quorate_server::config::encoding;
use quorate_state::ZnodeKind;
use tokio::sync::mpsc;

use super::{Import, ImportError, missing_upto};
use crate::online::counters::{Budget, Counters};
use crate::online::output::escaped;
use crate::online::temporary_acl::{OpenParents, lets_anyone_create};
use crate::online::writes::{Writes, Written};
use crate::online::{Cli, below, contexts, relative, with_session};
use crate::print;
use crate::shared::lines::{Line, LineError, Reader, bad};
use crate::shared::progress;
use crate::{Exit, Failure, OrFail as _};

/// Lines that are not written.
#[derive(Default)]
struct LeftOut {
    ephemerals: u64,
    system: u64,
}

pub(super) fn import(
    lines: Reader<impl BufRead + Send + 'static>,
    given: &Import,
    matches: &ArgMatches,
) -> Result<(), ImportError> {
    with_session(matches, async |cli| {
        let client = connect(cli, given).await?;
        let mut writes = Writes::new(&client, given.overwrite);
        let mut left_out = LeftOut::default();
        let mut parents = OpenParents::new(&client);
        let written = tokio::select! {
            biased;
            exit = cli.ending.told() => Err(Failure::new(exit, "interrupted").into()),
            written = write(&client, lines, (given.path.as_ref(), given.budget), (&mut writes, &mut parents), &mut left_out) => written,
        };
        match finish(parents, written).await {
            Ok(()) => print(&writes.written, &left_out),
            Err(ImportError::Failed(mut failure)) if writes.written.changed() > 0 => {
                failure.message += &format!(
                    ": {} znodes were created and {} overwritten before the failure; it is safe to repeat the import",
                    writes.written.created, writes.written.overwritten
                );
                Err(failure.into())
            }
            Err(error) => Err(error),
        }
    })
}

/// The same of lines that are at hand.
pub(crate) async fn import_text(
    client: &Client,
    text: String,
    target: Option<&String>,
    overwrites: bool,
) -> Result<Written, Failure> {
    Reader::new(text.as_bytes())
        .and_then(Reader::check_end)
        .or_fail(Exit::Usage)?;
    let lines = Reader::new(std::io::Cursor::new(text)).or_fail(Exit::Usage)?;
    let mut writes = Writes::new(client, overwrites);
    let mut parents = OpenParents::new(client);
    let written = write(
        client,
        lines,
        (target, Budget::DEFAULT),
        (&mut writes, &mut parents),
        &mut LeftOut::default(),
    )
    .await;
    let mut failure = match finish(parents, written).await {
        Ok(()) => return Ok(writes.written),
        Err(ImportError::Line(error)) => Failure::new(Exit::Usage, error),
        Err(ImportError::Failed(failure)) => failure,
    };
    failure.message += ". Earlier lines may have been written; it is safe to repeat the import";
    Err(failure)
}

/// Removes the temporary ACL entries, however the writes have ended.
async fn finish(
    mut parents: OpenParents,
    written: Result<(), ImportError>,
) -> Result<(), ImportError> {
    let unfinished = parents.last().filter(|_| written.is_err()).map(|path| {
        format!(
            "a repeated import can add children to a read-only znode, such as {}, only with credentials that its ACL accepts",
            escaped(path)
        )
    });
    let unclosed = parents.close().await.err().map(|it| it.message);
    let Some(left) = unclosed.or(unfinished) else {
        return written;
    };
    match written {
        Ok(()) => Err(Failure::new(Exit::Other, left).into()),
        Err(ImportError::Line(first)) => Err(failure!(Usage: "{first}; {left}").into()),
        Err(ImportError::Failed(first)) => {
            Err(Failure::new(first.exit, format!("{}; {left}", first.message)).into())
        }
    }
}

async fn connect(cli: &Cli, given: &Import) -> Result<Client, Failure> {
    // Scripts know these two apart.
    let failed = |failure: Failure| match failure.exit {
        Exit::Usage => failure,
        _ => Failure::new(Exit::Other, failure.message),
    };
    let client = cli.client().await.map_err(failed)?;
    if let Some(path) = &given.auth_file {
        let credentials = contexts::text_of(path)?;
        encoding::check(&credentials, 1).map_err(|error| contexts::unusable(path, &error))?;
        let credentials = credentials.trim_end_matches(['\r', '\n']).to_owned();
        let known = client.authenticate("digest", credentials).await;
        known.or_fail(Exit::Other)?;
    }
    Ok(client.clone())
}

fn print(written: &Written, left_out: &LeftOut) -> Result<(), ImportError> {
    print::out(|out| {
        say!(out: "{} znodes created", written.created);
        #[rustfmt::skip]
        let others = [
            (written.overwritten, "overwritten"),
            (written.existing, "already existed and are unchanged: use --overwrite to replace their data"),
            (left_out.ephemerals, "ephemeral znodes skipped: their sessions do not exist here"),
            (left_out.system, "skipped: /zookeeper is reserved for the ensemble"),
        ];
        for (count, what) in others {
            if count > 0 {
                say!(out: "{count} {what}");
            }
        }
        match written.changed() {
            0 => Ok(()),
            _ => writeln!(
                out,
                "the imported znodes have new versions, timestamps and zxids"
            ),
        }
    })?;
    Ok(())
}

async fn write(
    client: &Client,
    lines: Reader<impl BufRead + Send + 'static>,
    (target, budget): (Option<&String>, Budget),
    (writes, parents): (&mut Writes, &mut OpenParents),
    left_out: &mut LeftOut,
) -> Result<(), ImportError> {
    let top = lines.header().path.clone();
    let target = target.unwrap_or(&top).clone();

    let mut progress = progress::Line::new();
    let mut lines = read_ahead(lines);
    let mut is_first = true;
    let mut counters = Counters::new(budget);
    let mut peeked = None;
    while let Some(line) = match peeked.take() {
        None => lines.recv().await,
        line => line,
    } {
        let (number, line) = line?;
        if std::mem::take(&mut is_first) {
            let upto = missing_upto(&target, line.path == top);
            if let Some((parent, _)) = upto
                .rsplit_once('/')
                .filter(|(parent, _)| !parent.is_empty())
            {
                let created = client.ensure_path(parent).await;
                created.map_err(|error| refused(&error))?;
            }
        }
        let path = relative(&top, &line.path)
            .map(|rest| below(&target, rest))
            .ok_or_else(|| bad(number, format!("the path is not under {top}")))?;
        let kind = line.kind().map_err(|what| bad(number, what))?;
        let is_system = |path: &str| path == "/zookeeper" || path.starts_with("/zookeeper/");
        if is_system(&line.path) || is_system(&path) {
            left_out.system += 1;
            continue;
        }
        if matches!(kind, ZnodeKind::Ephemeral(_)) {
            left_out.ephemerals += 1;
            continue;
        }
        let data = line
            .data()
            .map_err(|what| bad(number, what))?
            .unwrap_or_default();
        let acl: Vec<AclEntry> = Line::parse_acls(&line.acl)
            .map_err(|what| bad(number, what))?
            .into_iter()
            .map(AclEntry::from)
            .collect();
        progress.show(|| format!("{} znodes written", writes.written.changed()));
        counters.note(&path, line.children_created);
        if !lets_anyone_create(&acl) {
            peeked = lines.recv().await;
        }
        let added = match &peeked {
            Some(Ok((_, next))) if relative(&line.path, &next.path).is_some() => {
                let znode = (path, data.into());
                parents.add(writes, znode, acl, kind).await
            }
            _ => writes.add(path, data.into(), acl, kind).await,
        };
        added.map_err(|error| refused(&error))?;
    }
    writes.settle().await.map_err(|error| refused(&error))?;
    if let Some(warning) = counters
        .apply(client)
        .await
        .map_err(|error| refused(&error))?
    {
        say!(err: "quorate: {warning}");
    }
    Ok(())
}

/// Lines that are read and wait to be written.
const LINES_MAX: usize = 200;

/// Reads lines on a thread: a pipe may have none for long, and meanwhile the session lives and signals are heard.
fn read_ahead(
    mut lines: Reader<impl BufRead + Send + 'static>,
) -> mpsc::Receiver<Result<(u64, Line), LineError>> {
    let (sender, receiver) = mpsc::channel(LINES_MAX);
    std::thread::spawn(move || {
        while let Some(line) = lines.next().transpose() {
            let is_last = line.is_err();
            if sender.blocking_send(line).is_err() || is_last {
                return;
            }
        }
    });
    receiver
}

fn refused(error: &Error) -> ImportError {
    if matches!(error, Error::NotLetIn { .. }) {
        let Failure { message, .. } = error.clone().into();
        return Failure::new(Exit::Other, message).into();
    }
    let advice = match error.is(Reason::NoAuth) {
        true => ": pass a file that contains user:password with --auth-file",
        false => "; fix the cause, then repeat the import",
    };
    failure!(Other: "{error}{advice}").into()
}
