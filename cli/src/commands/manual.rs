//! `quorate manual`: the man pages and completions that a release comes with, made of the help texts.

use std::fs;
use std::io;
use std::path::PathBuf;

use clap_complete::Shell;

use crate::Failure;

/// Write man pages and completion scripts to a directory
#[derive(clap::Args)]
#[command(hide = true)]
pub(crate) struct Manual {
    #[arg(id = "DIR")]
    folder: PathBuf,
}

pub(crate) fn run(Manual { folder }: &Manual) -> Result<(), Failure> {
    let write = || -> io::Result<()> {
        fs::create_dir_all(folder)?;
        let mut command = crate::command();
        for shell in [Shell::Bash, Shell::Fish, Shell::Zsh] {
            clap_complete::generate_to(shell, &mut command, "quorate", folder)?;
        }
        clap_mangen::generate_to(command, folder)
    };
    write().map_err(|error| failure!(Other: "{}: {error}", folder.display()))
}
