//! Child processes that cannot outlive their test.
//!
//! A [`Process`] writes to a log file and is killed by PID when dropped. If the test is failing at
//! that point, the end of the log is printed. [`run`] is for programs that exit on their own: it
//! returns their output, or kills them at the deadline.

use std::fs::File;
use std::io::{self, Read, Write};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdin, ChildStdout, Command, ExitStatus, Stdio};
use std::sync::LazyLock;
use std::thread;
use std::time::{Duration, Instant};

use rustix::process::{Pid, kill_process};

use crate::environment::isolated;

pub use rustix::process::Signal;

/// How much of a log is shown when a test fails: enough for a Java stack trace or two.
const LOG_TAIL_BYTES: usize = 12 * 1024;

/// Polling interval for conditions without a notification, such as a child's exit or an open port.
pub(crate) const POLL: Duration = Duration::from_millis(20);
/// Time limit for short-lived programs on a busy machine.
const SOON: Duration = Duration::from_secs(120);

/// A running child process with its output in a file.
#[derive(Debug)]
pub struct Process {
    name: String,
    child: Child,
    log: PathBuf,
}

impl Process {
    /// Starts `command` with both output streams appended to `log`.
    pub fn start(name: &str, mut command: Command, log: &Path) -> io::Result<Self> {
        let file = File::options().create(true).append(true).open(log)?;
        command.stdin(Stdio::null()).stdout(file.try_clone()?);
        Ok(Self {
            name: name.to_owned(),
            child: command.stderr(file).spawn()?,
            log: log.to_owned(),
        })
    }

    /// Starts `command` with piped stdin and stdout. Only stderr goes to `log`.
    pub(crate) fn converse(
        name: &str,
        mut command: Command,
        log: &Path,
    ) -> io::Result<(Self, ChildStdin, ChildStdout)> {
        command.stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut child = command.stderr(File::create(log)?).spawn()?;
        let input = child.stdin.take().expect("it was asked for");
        let output = child.stdout.take().expect("it was asked for");
        let (name, log) = (name.to_owned(), log.to_owned());
        Ok((Self { name, child, log }, input, output))
    }

    /// The operating system's id of the process.
    pub fn id(&self) -> u32 {
        self.child.id()
    }

    /// The exit status, if the process has ended.
    pub fn exit_status(&mut self) -> Option<ExitStatus> {
        self.child.try_wait().ok().flatten()
    }

    pub fn signal(&self, signal: Signal) -> io::Result<()> {
        send_signal(self.id(), signal)
    }

    /// Kills the process with SIGKILL and waits for it to exit.
    pub fn kill(&mut self) {
        // Fails only if the process has already been reaped, which is fine.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }

    /// Returns the end of the process's log.
    pub fn log_tail(&self) -> String {
        let Ok(bytes) = std::fs::read(&self.log) else {
            return String::new();
        };
        let from = bytes.len().saturating_sub(LOG_TAIL_BYTES);
        String::from_utf8_lossy(&bytes[from..]).into_owned()
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.kill();
        if thread::panicking() {
            let (name, id, tail) = (&self.name, self.id(), self.log_tail());
            let _ = writeln!(
                io::stderr(),
                "--- the last lines of {name} (process {id}):\n{tail}"
            );
        }
    }
}

/// Makes the process of `command` die with this one, even if this one is killed and runs no destructors.
///
/// The process joins the process group of a watchdog, which kills that group when its standard input closes.
pub(crate) fn die_with_this_process(command: &mut Command) {
    // The kernel sends SIGHUP to a group that is orphaned while one of its members is stopped.
    const SCRIPT: &str = "trap '' HUP; read -r _; kill -s KILL -- -$$";
    static WATCHDOG: LazyLock<Child> = LazyLock::new(|| {
        let mut shell = isolated("sh");
        shell.args(["-c", SCRIPT]).process_group(0);
        shell.stdin(Stdio::piped());
        shell.stdout(Stdio::null()).stderr(Stdio::null());
        shell.spawn().expect("sh starts")
    });
    command.process_group(WATCHDOG.id().cast_signed());
}

/// Sends a signal to any process. For SIGSTOP, waits until all threads have stopped: one thread
/// receives the signal, and the others keep running until that thread is scheduled.
pub fn send_signal(id: u32, signal: Signal) -> io::Result<()> {
    let pid = i32::try_from(id).ok().and_then(Pid::from_raw);
    kill_process(pid.ok_or(io::ErrorKind::NotFound)?, signal)?;
    let deadline = Instant::now() + SOON;
    while signal == Signal::STOP && !stands_still(id) {
        if Instant::now() >= deadline {
            return Err(io::Error::other(format!("process {id} does not stop")));
        }
        thread::sleep(Duration::from_millis(1));
    }
    Ok(())
}

/// Returns true if every thread of the process is stopped or has exited.
fn stands_still(id: u32) -> bool {
    let threads = std::fs::read_dir(format!("/proc/{id}/task")).into_iter();
    threads.flatten().flatten().all(|thread| {
        let stat = std::fs::read_to_string(thread.path().join("stat")).unwrap_or_default();
        let state = stat.rsplit_once(") ");
        state.is_none_or(|(_, state)| state.starts_with(['T', 't', 'Z', 'X']))
    })
}

/// The status and output of a program that has exited.
#[derive(Debug)]
pub struct Finished {
    pub success: bool,
    /// The exit code; `None` if a signal ended it.
    pub code: Option<i32>,
    pub stdout: String,
    pub stderr: String,
}

/// Runs a program to completion. If it fails, returns an error that includes its output.
pub fn succeed(command: &mut Command) -> io::Result<Finished> {
    let done = run_by(command, "", SOON)?;
    if done.success {
        return Ok(done);
    }
    // It may have printed a lot before it failed.
    let printed: Vec<&str> = done.stdout.lines().take(20).collect();
    let (code, said) = (done.code, done.stderr);
    Err(io::Error::other(format!(
        "{command:?}: exit code {code:?}: {printed:?}\n{said}"
    )))
}

/// Runs a program to completion with `input` on stdin. Kills it if it runs longer than `limit`.
pub fn run(mut command: Command, input: &str, limit: Duration) -> io::Result<Finished> {
    run_by(&mut command, input, limit)
}

fn run_by(command: &mut Command, input: &str, limit: Duration) -> io::Result<Finished> {
    let mut child = command
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()?;
    let mut stdin = child.stdin.take();
    let input = input.to_owned();
    let feeder = thread::spawn(move || {
        if let Some(stdin) = stdin.as_mut() {
            // A program that does not read its input closes the pipe: not our concern.
            let _ = stdin.write_all(input.as_bytes());
        }
    });
    let stdout = collect(child.stdout.take());
    let stderr = collect(child.stderr.take());
    let deadline = Instant::now() + limit;
    let status = loop {
        if let Some(status) = child.try_wait()? {
            break Some(status);
        }
        if Instant::now() >= deadline {
            child.kill()?;
            child.wait()?;
            break None;
        }
        thread::sleep(POLL);
    };
    let _ = feeder.join();
    let stdout = stdout.join().unwrap_or_default();
    let stderr = stderr.join().unwrap_or_default();
    match status {
        Some(status) => Ok(Finished {
            success: status.success(),
            code: status.code(),
            stdout,
            stderr,
        }),
        None => {
            let what = format!("{command:?} runs for longer than {limit:?}:\n{stdout}\n{stderr}");
            Err(io::Error::new(io::ErrorKind::TimedOut, what))
        }
    }
}

fn collect(stream: Option<impl Read + Send + 'static>) -> thread::JoinHandle<String> {
    thread::spawn(move || {
        let mut bytes = Vec::new();
        if let Some(mut stream) = stream {
            let _ = stream.read_to_end(&mut bytes);
        }
        String::from_utf8_lossy(&bytes).into_owned()
    })
}
