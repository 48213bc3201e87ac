//! `quorate completions`: what a shell completes, made of the help texts.

use clap_complete::Shell;

use crate::Failure;
use crate::print;

/// Print a shell completion script
#[derive(clap::Args)]
#[command(after_help = "Examples:\n  \
    quorate completions bash > ~/.local/share/bash-completion/completions/quorate\n  \
    quorate completions fish > ~/.config/fish/completions/quorate.fish\n  \
    quorate completions zsh  > ~/.zfunc/_quorate   (with fpath+=~/.zfunc before compinit)")]
pub(crate) struct Completions {
    /// Shell to generate the script for
    #[arg(id = "SHELL")]
    shell: Shell,
}

pub(crate) fn run(given: &Completions) -> Result<(), Failure> {
    let mut text = Vec::new();
    clap_complete::generate(given.shell, &mut crate::command(), "quorate", &mut text);
    print::out(|out| out.write_all(&text))
}
