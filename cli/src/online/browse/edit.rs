//! `quorate edit`

use std::env;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command as Program;
use std::time::{Duration, Instant};

use super::arguments::path_of;
use super::walk::name;
use super::{apart, words};
use crate::online::verb::*;
use crate::shared::lines::readable;

/// An editor that exits faster than this has probably handed the file to another process.
const TOO_SOON: Duration = Duration::from_millis(500);

/// Edit a znode's data in a text editor
#[derive(clap::Args)]
#[command(after_help = "Examples:\n  \
    quorate edit /app/config\n  \
    EDITOR='code --wait' quorate edit /app/flags --validate json\n\n\
    Uses $VISUAL, $EDITOR or vi. The data is written only if you changed it and the znode's version is unchanged. If \
    another client wrote first, the command exits with code 7 and saves your text to a file. If the original data had \
    no trailing newline, one added by the editor is removed.")]
pub(crate) struct Edit {
    /// Znode to edit
    #[arg(id = "PATH")]
    path: String,
    /// Reject data that is not valid in this format [default: prompt if the edit makes valid data invalid]
    #[arg(long, value_name = "FORMAT", value_parser = ["json", "yaml", "toml", "none"])]
    validate: Option<String>,
}

#[derive(Serialize)]
struct Edited<'a> {
    path: &'a str,
    changed: bool,
    version: i32,
}

pub(crate) async fn run(cli: &Cli, given: &Edit) -> Result<(), Failure> {
    let path = path_of(&given.path)?;
    let client = cli.client().await?;
    let (data, stat) = match client.get(&path).await {
        Ok(found) => found,
        Err(error) => return Err(explained(client, error).await),
    };
    let Some(before) = readable(&data) else {
        bail!(Usage: "{}: cannot edit {} of binary data: use 'quorate get' and 'quorate set' with a file instead",
            escaped(&path), words::size(data.len() as u64));
    };
    let given = given.validate.as_deref();
    let format =
        Format::named(given).or_else(|| Format::guess(&path, before).filter(|_| given.is_none()));
    let draft = Draft::new(&path, before, format)?;
    cli.ending.takes_its_time();
    let after = draft.edit(before).await?;
    let outcome = |changed, version| Edited {
        path: &path,
        changed,
        version,
    };
    if after == before {
        cli.output.done(
            &outcome(false, stat.version),
            &format!("{path} is unchanged"),
        )?;
        return Ok(());
    }
    if let Some(format) = format
        && let Err(what) = format.check(&after)
    {
        let fault = format!(
            "The text is not valid {}: {what}.",
            format.ending().to_uppercase()
        );
        if given.is_some() {
            return Err(draft.keep(Exit::Usage, &fault));
        }
        let cli = cli.clone();
        let question = format!("{fault} Write it anyway?");
        let answer = apart::apart(move || cli.confirm(&question)).await?;
        if let Err(failure) = answer {
            return Err(draft.keep(failure.exit, &failure.message));
        }
    }
    match client.set(&path, &after).if_version(stat.version).await {
        Ok(stat) => {
            let text = format!("saved {path} as version {}", stat.version);
            cli.output.done(&outcome(true, stat.version), &text)
        }
        Err(error) if error.is(Reason::BadVersion) => {
            let what = format!(
                "another client changed {} while you were editing",
                escaped(&path)
            );
            Err(draft.keep(Exit::Conflict, &what))
        }
        Err(error) => {
            let failure = explained(client, error).await;
            Err(draft.keep(failure.exit, &failure.message))
        }
    }
}

/// The temporary file for the editor. Its directory is readable only by the owner, because editors
/// leave copies next to the file.
struct Draft {
    folder: tempfile::TempDir,
    file: PathBuf,
}

impl Draft {
    fn new(path: &str, text: &str, format: Option<Format>) -> Result<Self, Failure> {
        let failed = |error: std::io::Error| failure!(Other: "cannot create a temporary file for the editor: {error}");
        let folder = tempfile::Builder::new()
            .prefix("quorate-")
            .permissions(std::os::unix::fs::PermissionsExt::from_mode(0o700))
            .tempdir()
            .map_err(failed)?;
        let file = folder.path().join(file_name(path, format));
        fs::write(&file, text).map_err(failed)?;
        Ok(Self { folder, file })
    }

    /// Runs the editor and returns the edited text.
    async fn edit(&self, before: &str) -> Result<String, Failure> {
        let set = |name| env::var(name).ok().filter(|value| !value.trim().is_empty());
        let editor = set("VISUAL")
            .or_else(|| set("EDITOR"))
            .unwrap_or_else(|| "vi".to_owned());
        // The variable may include options, so let a shell split it into words.
        let mut program = Program::new("sh");
        program
            .arg("-c")
            .arg(format!("{editor} \"$@\""))
            .arg(&editor)
            .arg(&self.file);
        let started = Instant::now();
        let failed =
            |what: &dyn std::fmt::Display| failure!(Other: "editor {}: {what}", escaped(&editor));
        // While the editor runs, Ctrl-C is meant for the editor and must not terminate this
        // process.
        let mut interrupts =
            tokio::signal::unix::signal(tokio::signal::unix::SignalKind::interrupt())
                .map_err(|error| failed(&error))?;
        let mut running = Box::pin(apart::run(program, None));
        let status = loop {
            tokio::select! {
                status = &mut running => break status?,
                _ = interrupts.recv() => {}
            }
        };
        let status = status.map_err(|error| failed(&error))?;
        let after = fs::read(&self.file).map_err(|error| failed(&error))?;
        if !status.success() {
            return Err(match after == before.as_bytes() {
                true => failed(&format!("{status}: nothing was written")),
                false => self.keep(Exit::Other, &format!("the editor exited with {status}")),
            });
        }
        let Ok(mut after) = String::from_utf8(after) else {
            return Err(self.keep(Exit::Usage, "the edited text is not valid UTF-8"));
        };
        if !before.ends_with('\n') && after.ends_with('\n') {
            after.pop();
            if after.ends_with('\r') {
                after.pop();
            }
        }
        if after == before && started.elapsed() < TOO_SOON {
            let what = "exited immediately without changes: a graphical editor needs an option such as --wait";
            say!(err: "quorate: editor {}: {what}", escaped(&editor));
        }
        Ok(after)
    }

    /// Saves the edited text and returns a failure that gives its location.
    fn keep(&self, exit: Exit, what: &str) -> Failure {
        let kept = keep_file(self.folder.path(), &self.file);
        let where_it_is = match kept {
            Ok(path) => format!("your text is in {}", path.display()),
            Err(error) => format!("and your text could not be saved: {error}"),
        };
        Failure::new(exit, format!("{what}: nothing was written, {where_it_is}"))
    }
}

/// Copies `file` out of the temporary directory, which is deleted on exit. Only the owner can read
/// the copy.
fn keep_file(folder: &Path, file: &Path) -> std::io::Result<PathBuf> {
    let text = fs::read(file)?;
    let name = file.file_name().unwrap_or_default().to_string_lossy();
    let kept = tempfile::Builder::new()
        .prefix("quorate-kept-")
        .suffix(&format!("-{name}"))
        .tempfile_in(folder.parent().unwrap_or(folder))?;
    fs::write(kept.path(), text)?;
    let (_, path) = kept.keep().map_err(|error| error.error)?;
    Ok(path)
}

/// Returns the znode's name as a safe file name, with an extension that tells editors the format.
fn file_name(path: &str, format: Option<Format>) -> String {
    let plain = |letter: char| match letter {
        letter if letter.is_ascii_alphanumeric() || matches!(letter, '.' | '_' | '-') => letter,
        _ => '_',
    };
    let mut name: String = name(path).chars().take(100).map(plain).collect();
    if name.starts_with(['.', '-']) {
        name.insert(0, '_');
    }
    match format {
        Some(format) if !name.contains('.') => format!("{name}.{}", format.ending()),
        _ => name,
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Format {
    Json,
    Yaml,
    Toml,
}

impl Format {
    fn named(name: Option<&str>) -> Option<Self> {
        match name? {
            "json" => Some(Self::Json),
            "yaml" | "yml" => Some(Self::Yaml),
            "toml" => Some(Self::Toml),
            _ => None,
        }
    }

    /// Guesses the format from the name's extension or the text's first character. Returns it only
    /// if `text` is valid in that format.
    fn guess(path: &str, text: &str) -> Option<Self> {
        let by_name = name(path)
            .rsplit_once('.')
            .and_then(|(_, ending)| Self::named(Some(ending)));
        let by_text = text
            .trim_start()
            .starts_with(['{', '['])
            .then_some(Self::Json);
        by_name
            .or(by_text)
            .filter(|format| !text.is_empty() && format.check(text).is_ok())
    }

    fn ending(self) -> &'static str {
        match self {
            Self::Json => "json",
            Self::Yaml => "yaml",
            Self::Toml => "toml",
        }
    }

    fn check(self, text: &str) -> Result<(), String> {
        let checked = match self {
            Self::Json => serde_json::from_str::<serde::de::IgnoredAny>(text)
                .err()
                .map(|error| error.to_string()),
            Self::Yaml => serde_saphyr::from_str::<serde::de::IgnoredAny>(text)
                .err()
                .map(|error| error.to_string()),
            Self::Toml => toml::from_str::<toml::Table>(text)
                .err()
                .map(|error| error.message().to_owned()),
        };
        match checked {
            None => Ok(()),
            Some(error) => Err(error.lines().next().unwrap_or_default().to_owned()),
        }
    }
}
