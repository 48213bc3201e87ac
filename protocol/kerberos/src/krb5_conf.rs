//! The settings in `krb5.conf` that matter here: the default realm, the clock skew, the KDCs and the realms of hosts.

use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{env, fs};

use crate::files::{self, FileError};

const DEFAULT_PATH: &str = "/etc/krb5.conf";
/// The default of MIT Kerberos and Java.
const CLOCK_SKEW_DEFAULT: Duration = Duration::from_secs(300);
/// More files than this, counting included ones, are an error. This also ends include cycles.
const FILES_MAX: usize = 256;

/// A parsed `krb5.conf`.
#[derive(Clone, Debug, Default)]
pub struct Krb5Conf {
    /// Each value with its section, subsections and key, in the order of the files.
    values: Vec<(Vec<String>, String)>,
    clock_skew: Option<Duration>,
    files: usize,
}

impl Krb5Conf {
    /// Reads `path`, or else the files that `KRB5_CONFIG` lists, or else `/etc/krb5.conf`. Only `path` has to exist.
    ///
    /// # Errors
    ///
    /// [`FileError`]: a file is unreadable or has an invalid `clockskew`.
    pub fn load(path: Option<&Path>) -> Result<Self, FileError> {
        let listed = env::var_os("KRB5_CONFIG").filter(|list| !list.is_empty());
        let listed = listed.unwrap_or_else(|| DEFAULT_PATH.into());
        let paths: Vec<PathBuf> = match path {
            Some(path) => vec![path.to_owned()],
            None => env::split_paths(&listed).filter(|it| it.exists()).collect(),
        };
        let mut conf = Self::default();
        paths.iter().try_for_each(|path| conf.add_file(path))?;
        Ok(conf)
    }

    /// Returns `default_realm`.
    pub fn default_realm(&self) -> Option<&str> {
        self.all(&["libdefaults", "default_realm"]).next()
    }

    /// Returns `clockskew`, or its default of five minutes.
    pub fn clock_skew(&self) -> Duration {
        self.clock_skew.unwrap_or(CLOCK_SKEW_DEFAULT)
    }

    pub(crate) fn default_cache(&self) -> Option<&str> {
        self.all(&["libdefaults", "default_ccache_name"]).next()
    }

    pub(crate) fn kdcs(&self, realm: &str) -> Vec<&str> {
        self.all(&["realms", realm, "kdc"]).collect()
    }

    /// Looks up a host in `[domain_realm]`, and then each of its domains.
    pub(crate) fn realm_of(&self, host: &str) -> Option<&str> {
        let domains = host.match_indices('.');
        let domains = domains.flat_map(|(at, _)| [&host[at..], &host[at + 1..]]);
        let mut names = std::iter::once(host).chain(domains);
        names.find_map(|name| self.all(&["domain_realm", name]).next())
    }

    fn all<'a>(&'a self, key: &[&str]) -> impl Iterator<Item = &'a str> {
        let found = self.values.iter().filter(move |(known, _)| known == key);
        found.map(|(_, value)| value.as_str())
    }

    fn add_file(&mut self, path: &Path) -> Result<(), FileError> {
        self.files += 1;
        if self.files > FILES_MAX {
            let reason = "too many files are included: check for an include cycle";
            return Err(FileError::new(path, reason));
        }
        let text = files::text(&files::read(path, "check the path of krb5.conf")?);
        let mut scope: Vec<String> = Vec::new();
        // Joined files have byte order marks in the middle.
        for line in text.replace('\u{feff}', "").lines().map(str::trim) {
            let directive = line.split_once([' ', '\t']);
            match (line.as_bytes().first(), directive, line.split_once('=')) {
                (Some(b'#' | b';'), ..) => {}
                (Some(b'['), ..) => {
                    let name = line[1..].split(']').next().unwrap_or_default();
                    scope = vec![name.trim().to_owned()];
                }
                (Some(b'}'), ..) if scope.len() > 1 => drop(scope.pop()),
                (_, Some(("include", file)), _) => self.add_file(Path::new(file.trim()))?,
                (_, Some(("includedir", name)), _) => self.add_directory(Path::new(name.trim()))?,
                (_, _, Some((key, value))) => {
                    self.add(path, &mut scope, key.trim(), value.trim())?;
                }
                _ => {}
            }
        }
        Ok(())
    }

    fn add(
        &mut self,
        path: &Path,
        scope: &mut Vec<String>,
        key: &str,
        value: &str,
    ) -> Result<(), FileError> {
        const DEPTH_MAX: usize = 8;
        // The brace of a subsection may be on the next line.
        if value == "{" || value.is_empty() && scope == &["realms"] {
            scope.push(key.to_owned());
            return match scope.len() > DEPTH_MAX {
                true => Err(FileError::new(
                    path,
                    "a } is missing: close each subsection",
                )),
                false => Ok(()),
            };
        }
        let value = value.trim_matches('"');
        if scope == &["libdefaults"] && key == "clockskew" && self.clock_skew.is_none() {
            let invalid = "clockskew is not a valid duration: give it in seconds";
            self.clock_skew = Some(duration(value).ok_or_else(|| FileError::new(path, invalid))?);
        }
        let key = scope.iter().cloned().chain([key.to_owned()]).collect();
        self.values.push((key, value.to_owned()));
        Ok(())
    }

    /// Includes the files that MIT Kerberos would. A missing directory is common in containers, and is skipped.
    fn add_directory(&mut self, directory: &Path) -> Result<(), FileError> {
        let is_included = |name: &str| {
            let is_plain = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_');
            name.chars().all(is_plain) || name.ends_with(".conf") && !name.starts_with('.')
        };
        let entries = fs::read_dir(directory).into_iter().flatten().flatten();
        let entries = entries.filter(|entry| entry.file_name().to_str().is_some_and(is_included));
        let mut paths: Vec<PathBuf> = entries.map(|entry| entry.path()).collect();
        paths.retain(|path| path.is_file());
        paths.sort();
        paths.iter().try_for_each(|path| self.add_file(path))
    }
}

/// Parses seconds, or a number with one of the units `s`, `m` and `h`.
fn duration(text: &str) -> Option<Duration> {
    let text = text.split_whitespace().next()?;
    let number = text.trim_end_matches(char::is_alphabetic);
    let unit_s = match &text[number.len()..] {
        "" | "s" => 1,
        "m" => 60,
        "h" => 3600,
        _ => return None,
    };
    let number: u32 = number.parse().ok()?;
    Some(Duration::from_secs(u64::from(number) * unit_s))
}
