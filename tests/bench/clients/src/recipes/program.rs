//! A process that contends by one library.

use std::io::{BufRead, BufReader, Write};
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};

use crate::library::Failure;

const PROGRAMS: &str = concat!(
    env!("CARGO_MANIFEST_DIR"),
    "/../../compatibility/recipes"
);
/// Where Debian puts jars.
const JARS_FOLDER: &str = "/usr/share/java";
const JARS: [&str; 9] = [
    "zookeeper",
    "zookeeper-jute",
    "zookeeper-recipes-lock",
    "zookeeper-recipes-election",
    "curator-client",
    "curator-framework",
    "curator-recipes",
    "guava",
    "slf4j-nop",
];

/// It is killed, by its process id, when dropped.
pub(super) struct Program {
    child: Child,
    /// Of its own, for as long as it lives.
    pub(super) folder: PathBuf,
}

impl Program {
    /// The program that has this recipe, as the first part of its name says.
    pub(super) fn start(recipe: &str, server: &str) -> Result<Self, Failure> {
        let jars = JARS.map(|jar| format!("{JARS_FOLDER}/{jar}.jar")).join(":");
        let own = std::env::current_exe()?.display().to_string();
        let [java, python] = ["java/Contender.java", "python/contender.py"]
            .map(|source| format!("{PROGRAMS}/{source}"));
        let command = match recipe.split('-').next() {
            Some("quorate") => vec![own, "contend".to_owned()],
            Some("curator") => vec!["java".to_owned(), "-cp".to_owned(), jars, java],
            _ => vec![crate::python(), python],
        };
        let child = Command::new(&command[0])
            .args(&command[1..])
            .arg(server)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()?;
        let name = format!("quorate-bench-recipes-{}", child.id());
        let folder = std::env::temp_dir().join(name);
        std::fs::create_dir(&folder)?;
        Ok(Self { child, folder })
    }

    pub(super) fn tell(&mut self, command: &str) -> Result<(), Failure> {
        let input = self.child.stdin.as_mut().ok_or("it was asked for")?;
        Ok(writeln!(input, "{command}")?)
    }

    /// The next answer, without the name of whose it is. One comes for each command, so nothing is read
    /// ahead that is not asked for.
    pub(super) fn answer(&mut self) -> Result<String, Failure> {
        let output = self.child.stdout.as_mut().ok_or("it was asked for")?;
        let mut line = String::new();
        BufReader::new(output).read_line(&mut line)?;
        let answer = line.trim_end().split_once(' ');
        Ok(answer.ok_or("a program has ended")?.1.to_owned())
    }

    pub(super) fn ask(&mut self, command: &str) -> Result<String, Failure> {
        self.tell(command)?;
        self.answer()
    }

    /// At once (SIGKILL).
    pub(super) fn kill(&mut self) {
        // Fails only if it has ended already.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

impl Drop for Program {
    fn drop(&mut self) {
        self.kill();
        // What stays behind is small, and in the folder for such things.
        let _ = std::fs::remove_dir_all(&self.folder);
    }
}
