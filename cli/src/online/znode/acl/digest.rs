//! `quorate acl digest`

use quorate_client::digest_id;

use super::super::data::standard_input;
use crate::online::verb::*;

/// Print the digest ID (USER:HASH) to use in an ACL entry
#[derive(clap::Args)]
pub(crate) struct Digest {
    /// Credentials to hash. Omit or pass - to read them from standard input, which keeps them out of the shell
    /// history and process list
    #[arg(id = "USER:PASSWORD", value_name = "USER:PASSWORD")]
    credentials: Option<String>,
}

pub(super) fn run(cli: &Cli, given: &Digest) -> Result<(), Failure> {
    let credentials = match &given.credentials {
        Some(credentials) if credentials != "-" => credentials.clone().into_bytes(),
        _ => {
            let mut input = standard_input(cli)?;
            for end in *b"\n\r" {
                input.pop_if(|last| *last == end);
            }
            input
        }
    };
    let parts = credentials.iter().position(|byte| *byte == b':');
    if parts.is_none_or(|at| at == 0 || at + 1 == credentials.len()) {
        bail!(Usage: "acl digest: expected a user and a password, as in bob:secret");
    }
    cli.output.lines("id", &[digest_id(&credentials)])
}
