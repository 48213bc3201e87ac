//! Curator's counterparts of [`super::recipes`], which `tests/bench/features/Recipes.java` runs.

use std::io::{Read as _, Write as _};
use std::process::{Child, Command, Stdio};

use anyhow::{Context as _, Result};
use tokio::task::spawn_blocking;

use super::{Figures, Stage};
use crate::free_lock::curator_classpath;
use crate::servers::Programs;

const SOURCE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/features/Recipes.java");

/// Killed when dropped.
struct Program(Child);

impl Program {
    async fn wait_for_step(&mut self) -> Result<()> {
        let mut output = self.0.stdout.take().context("Java has no output")?;
        let read = spawn_blocking(move || output.read_exact(&mut [0]).map(|()| output));
        self.0.stdout = Some(read.await?.context("Curator's program has failed")?);
        Ok(())
    }
}

impl Drop for Program {
    fn drop(&mut self) {
        // Fails only if the process has already exited.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

pub(super) async fn measure(
    stage: &Stage,
    programs: &Programs,
    recipe: &str,
    size: usize,
) -> Result<Figures> {
    let mut java = Command::new(&programs.java);
    java.args([
        "-cp",
        &curator_classpath(),
        SOURCE,
        recipe,
        &size.to_string(),
    ]);
    java.args([stage.server, stage.proxy.address].map(|it| it.to_string()));
    let java = java.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn();
    let mut program = Program(java.context("cannot run Java")?);
    program.wait_for_step().await?;
    let run = async {
        let input = program.0.stdin.as_mut().context("Java has no input")?;
        input.write_all(b"\n")?;
        program.wait_for_step().await
    };
    stage.count(size, run).await
}
