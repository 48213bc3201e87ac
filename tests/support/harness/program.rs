//! Test programs in Java and Python. The Java programs are compiled once per run, against the jars
//! that Debian packages.
//!
//! A [`Program`] hosts named actors and is driven by a line protocol. A line `NAME COMMAND` on
//! stdin is addressed to an actor, and a line `NAME ANSWER` on stdout comes from one.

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

/// Returns the command, without arguments, that runs `main` of `tests/compatibility/<folder>/java`.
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

/// Returns the command, without arguments, that runs a script in
/// `tests/compatibility/<folder>/python`.
pub fn python_program(folder: &str, script: &str) -> Command {
    let mut command = inheriting("python3");
    command
        .env("PYTHONDONTWRITEBYTECODE", "1")
        .arg(Path::new(SUITES).join(folder).join("python").join(script));
    command
}

/// The channel for each actor's responses, by actor name.
type Listeners = Arc<Mutex<BTreeMap<String, Sender<String>>>>;

/// A running test program. It is killed by PID when dropped.
#[derive(Debug)]
pub struct Program {
    process: Process,
    input: Arc<Mutex<ChildStdin>>,
    listeners: Listeners,
    reader: Option<JoinHandle<()>>,
}

impl Program {
    /// Starts the program. Its stderr goes to `log`, whose end is printed if the test fails.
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
                    // The receiver may be gone if the test has failed.
                    Some(listener) => drop(listener.send(answer.to_owned())),
                    None => eprintln!("a program prints {line:?}"),
                }
            }
            // Disconnect the channels, so that waiting receivers see that no response will come.
            lock(&to).clear();
        });
        Self {
            process,
            input: Arc::new(Mutex::new(input)),
            listeners,
            reader: Some(reader),
        }
    }

    /// Returns a receiver for an actor's responses. Call this before sending the actor any command.
    pub fn listen(&self, name: &str) -> Receiver<String> {
        let (to, answers) = channel();
        let before = lock(&self.listeners).insert(name.to_owned(), to);
        assert!(before.is_none(), "{name} is there already");
        answers
    }

    /// Returns a handle for sending commands to an actor.
    pub fn input(&self, name: &str) -> Input {
        Input {
            name: name.to_owned(),
            input: Arc::clone(&self.input),
        }
    }

    /// Pauses the program with SIGSTOP. Its connections stay open.
    pub fn freeze(&self) -> io::Result<()> {
        self.process.signal(Signal::STOP)
    }

    /// Resumes the program with SIGCONT.
    pub fn thaw(&self) -> io::Result<()> {
        self.process.signal(Signal::CONT)
    }

    /// Kills the program with SIGKILL and waits for it to exit.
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

/// A handle for sending commands to one actor of a program.
#[derive(Debug)]
pub struct Input {
    name: String,
    input: Arc<Mutex<ChildStdin>>,
}

impl Input {
    /// Sends a command without waiting for a response.
    pub fn tell(&self, command: &str) {
        let mut input = lock(&self.input);
        // If the program has exited, the caller notices the missing response.
        let _ = writeln!(input, "{} {command}", self.name);
        let _ = input.flush();
    }
}
