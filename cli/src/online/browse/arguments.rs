//! What several of these commands are told.

use crate::online::verb::*;

/// Where to begin, and how far to go.
#[derive(clap::Args)]
#[group(skip)]
pub(crate) struct Below {
    /// Root of the subtree [default: /]
    #[arg(id = "PATH", default_value = "/", hide_default_value = true)]
    pub(super) path: String,
    /// Descend at most N levels below PATH
    #[arg(long, value_name = "N")]
    pub(super) depth: Option<usize>,
}

/// A path as people type it: a slash at its end does no harm.
pub(in crate::online) fn path_of(given: &str) -> Result<String, Failure> {
    let path = given.trim_end_matches('/');
    match (given.starts_with('/'), path) {
        (true, "") => Ok("/".to_owned()),
        (true, path) => Ok(path.to_owned()),
        (false, "") => Err(failure!(Usage: "the path is empty: use / for the root")),
        (false, path) => {
            let path = escaped(path);
            Err(failure!(Usage: "{path}: paths must begin with a slash: did you mean /{path}?"))
        }
    }
}
