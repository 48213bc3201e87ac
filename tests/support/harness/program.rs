//! Programs of the tests in other languages: Java, compiled once per run with the jars that Debian packages, and
//! Python.
//!
//! A [`Program`] is told what to do while it runs, and says what it sees: a line on its standard input is for
//! one of those in it, `NAME COMMAND`; so is a line on its standard output from one of them, `NAME ANSWER`.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::{self, BufRead, BufReader, Write};
use std::path::Path;
use std::process::{ChildStdin, Command};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, Mutex};
use std::thread::{self, JoinHandle};

use crate::environment::{inheriting, isolated};
use crate::lock;
use crate::process::{Process, Signal, succeed};
use crate::server::class_path;

const SUITES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/compatibility");

/// The command that runs `main` of `tests/compatibility/<folder>/java`; it still lacks its arguments.
pub fn java_program(folder: &str, jars: &[&str], main: &str) -> Command {
    static COMPILED: Mutex<BTreeSet<String>> = Mutex::new(BTreeSet::new());
    let sources = Path::new(SUITES).join(folder).join("java");
    let classes = Path::new(SUITES).join("../../target/java").join(folder);
    let mut compiled = lock(&COMPILED);
    if !compiled.contains(folder) {
        let done = compile(&sources, jars, &classes);
        done.unwrap_or_else(|error| panic!("the programs do not compile: {error}"));
        compiled.insert(folder.to_owned());
    }
    let mut command = isolated("java");
    command
        .args(["-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", "-Xmx256m"])
        .arg("-Dorg.slf4j.simpleLogger.defaultLogLevel=warn")
        .arg("-cp")
        .arg(format!("{}:{}", classes.display(), class_path(jars)))
        .arg(main);
    command
}

fn compile(sources: &Path, jars: &[&str], classes: &Path) -> io::Result<()> {
    fs::create_dir_all(classes)?;
    let mut javac = inheriting("javac");
    // The optimizing compiler would take more CPU time than the compilation itself.
    javac.args(["-J-XX:+UseSerialGC", "-J-XX:TieredStopAtLevel=1"]);
    javac.args(["-nowarn", "-cp", &class_path(jars), "-d"]);
    javac.arg(classes);
    for source in fs::read_dir(sources)? {
        javac.arg(source?.path());
    }
    succeed(&mut javac).map(drop)
}

/// The command that runs a script of `tests/compatibility/<folder>/python`; it still lacks its arguments.
pub fn python_program(folder: &str, script: &str) -> Command {
    let mut command = inheriting("python3");
    command
        .env("PYTHONDONTWRITEBYTECODE", "1")
        .arg(Path::new(SUITES).join(folder).join("python").join(script));
    command
}

/// Whom an answer is for.
type Listeners = Arc<Mutex<BTreeMap<String, Sender<String>>>>;

/// It is killed, by its process id, when dropped.
#[derive(Debug)]
pub struct Program {
    process: Process,
    input: Arc<Mutex<ChildStdin>>,
    listeners: Listeners,
    reader: Option<JoinHandle<()>>,
}

impl Program {
    /// Starts it. What it prints as errors goes to `log`, the end of which is shown if the test fails.
    pub fn start(mut command: Command, server: &str, log: &Path) -> Self {
        command.arg(server);
        let started = Process::converse(&log.display().to_string(), command, log);
        let (process, input, output) = started.unwrap_or_else(|error| panic!("{error}"));
        let listeners = Listeners::default();
        let to = Arc::clone(&listeners);
        let reader = thread::spawn(move || {
            for line in BufReader::new(output).lines().map_while(Result::ok) {
                let (name, answer) = line.split_once(' ').unwrap_or((&line, ""));
                match lock(&to).get(name) {
                    // Nobody may be there to hear it once the test has failed.
                    Some(listener) => drop(listener.send(answer.to_owned())),
                    None => eprintln!("a program prints {line:?}"),
                }
            }
            // Who waits for an answer learns that there will be none.
            lock(&to).clear();
        });
        Self {
            process,
            input: Arc::new(Mutex::new(input)),
            listeners,
            reader: Some(reader),
        }
    }

    /// What one of those in it answers. To be called before that one is told anything.
    pub fn listen(&self, name: &str) -> Receiver<String> {
        let (to, answers) = channel();
        let before = lock(&self.listeners).insert(name.to_owned(), to);
        assert!(before.is_none(), "{name} is there already");
        answers
    }

    /// Where one of those in it is told what to do.
    pub fn input(&self, name: &str) -> Input {
        Input {
            name: name.to_owned(),
            input: Arc::clone(&self.input),
        }
    }

    /// SIGSTOP: it keeps its connections and does nothing.
    pub fn freeze(&self) -> io::Result<()> {
        self.process.signal(Signal::STOP)
    }

    /// SIGCONT.
    pub fn thaw(&self) -> io::Result<()> {
        self.process.signal(Signal::CONT)
    }

    /// Ends it at once (SIGKILL), and waits until it is gone.
    pub fn kill(&mut self) {
        self.process.kill();
        if let Some(reader) = self.reader.take() {
            drop(reader.join());
        }
    }
}

impl Drop for Program {
    fn drop(&mut self) {
        self.kill();
    }
}

/// Where one of those in a program is told what to do.
#[derive(Debug)]
pub struct Input {
    name: String,
    input: Arc<Mutex<ChildStdin>>,
}

impl Input {
    /// Tells it, and does not wait for it.
    pub fn tell(&self, command: &str) {
        let mut input = lock(&self.input);
        // A program that has ended is noticed by its missing answer.
        let _ = writeln!(input, "{} {command}", self.name);
        let _ = input.flush();
    }
}
