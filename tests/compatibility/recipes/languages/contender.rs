//! A contender for a recipe, which runs in another language's process or in a local task.
//!
//! All contenders share the commands and responses that `java/Contender.java` lists.

use std::pin::Pin;
use std::sync::mpsc::{Receiver, RecvTimeoutError, TryRecvError, channel};
use std::time::Duration;

use quorate_client::{Client, ClientBuilder};
use quorate_tests::program::Program;
use tokio::sync::mpsc::unbounded_channel;

use super::referee::Referee;

/// Far more than any step takes on a busy machine.
pub(super) const STEP_LIMIT: Duration = Duration::from_secs(120);
/// How long a round stays in the critical section, as in `Contender.java`.
const INSIDE: Duration = Duration::from_millis(1);

/// A test's handle to a contender. Responses arrive in the order of the commands.
pub(super) struct Contender {
    pub(super) name: String,
    tell: Box<dyn Fn(&str) + Send>,
    answers: Receiver<String>,
    opened: bool,
    /// Used to leave the critical section on behalf of a killed contender.
    referee: Referee,
}

impl Contender {
    /// Sends a command without waiting for the response.
    pub(super) fn command(&self, command: &str) {
        (self.tell)(command);
    }

    /// Waits until the contender accepts commands.
    #[track_caller]
    pub(super) fn ready(&mut self) {
        if !std::mem::replace(&mut self.opened, true) {
            self.expect("opened");
        }
    }

    /// Waits for the next response.
    #[track_caller]
    pub(super) fn answer(&mut self) -> String {
        self.ready();
        match self.answers.recv_timeout(STEP_LIMIT) {
            Ok(answer) => answer,
            Err(RecvTimeoutError::Timeout) => panic!("{} does not answer in time", self.name),
            Err(RecvTimeoutError::Disconnected) => panic!("{} has ended", self.name),
        }
    }

    /// Returns the next response, if it has already arrived.
    #[track_caller]
    pub(super) fn answer_so_far(&mut self) -> Option<String> {
        let answer = self.answers.try_recv();
        let has_ended = answer == Err(TryRecvError::Disconnected);
        assert!(!has_ended, "{} has ended", self.name);
        answer.ok()
    }

    #[track_caller]
    pub(super) fn expect(&mut self, expected: &str) {
        let answer = self.answer();
        assert_eq!(answer, expected, "{}", self.name);
    }

    /// Sends a command and asserts its response.
    #[track_caller]
    pub(super) fn must(&mut self, command: &str, expected: &str) {
        self.command(command);
        self.expect(expected);
    }

    /// The time since any contender for this lock last entered or left the critical section.
    pub(super) fn lock_idle_time(&self) -> Duration {
        self.referee.idle_time()
    }

    /// Notifies the referee on behalf of a contender that was killed in the critical section.
    pub(super) fn has_died(&self) {
        self.referee.leave();
    }
}

pub(super) type Later<T> = Pin<Box<dyn Future<Output = T> + Send>>;

/// A local contender's acquire function, which resolves on entering the critical section.
pub(super) type Enter = Box<dyn Fn() -> Later<Result<Inside, String>> + Send + Sync>;

pub(super) struct Inside {
    /// Resolves when the contender is forced to leave.
    pub(super) stopped: Later<String>,
    pub(super) leave: Later<Result<(), String>>,
}

/// Enters the critical section. The response reports a violation if another contender is inside.
async fn enter(enter: &Enter, referee: &Referee) -> Result<(Inside, String), String> {
    let inside = enter().await?;
    let met = referee.enter().map_err(|error| error.to_string())?;
    let said = match met.is_empty() {
        true => "entered".to_owned(),
        false => format!("violation {}", met.join(",")),
    };
    Ok((inside, said))
}

async fn rounds(by: &Enter, referee: &Referee, count: &str) -> Result<String, String> {
    for _ in 0..count.parse().unwrap_or(0) {
        let (inside, said) = enter(by, referee).await?;
        tokio::time::sleep(INSIDE).await;
        referee.leave();
        inside.leave.await?;
        if said != "entered" {
            return Ok(said);
        }
    }
    Ok(format!("done {count}"))
}

/// Creates a contender in `program`, without waiting for it to open.
pub(super) fn in_program(program: &Program, name: &str, referee: Referee, open: &str) -> Contender {
    let (answers, input) = (program.listen(name), program.input(name));
    input.tell(open);
    Contender {
        name: name.to_owned(),
        tell: Box::new(move |command| input.tell(command)),
        answers,
        opened: false,
        referee,
    }
}

/// Starts a contender in a task of the current runtime, which runs until the handle is dropped.
pub(super) fn in_task(
    name: &str,
    referee: Referee,
    builder: ClientBuilder,
    recipe: impl FnOnce(&Client) -> Enter + Send + 'static,
) -> Contender {
    let (commands, mut commanded) = unbounded_channel::<String>();
    let (to, answers) = channel();
    let own = referee.clone();
    tokio::spawn(async move {
        let client = builder.connect().await.unwrap();
        let by = recipe(&client);
        let mut inside: Option<Inside> = None;
        // The receiver may be gone if the test has failed.
        let answer = |text: Result<String, String>| {
            drop(to.send(text.unwrap_or_else(|error| format!("failed {error}"))));
        };
        answer(Ok("opened".to_owned()));
        loop {
            let stopped = async {
                match &mut inside {
                    Some(inside) => (&mut inside.stopped).await,
                    None => std::future::pending().await,
                }
            };
            let command = tokio::select! {
                command = commanded.recv() => command,
                why = stopped => {
                    own.leave();
                    inside = None;
                    answer(Ok(format!("stopped {why}")));
                    continue;
                }
            };
            let Some(command) = command else { return };
            answer(match command.split_once(' ').unwrap_or((&command, "")) {
                ("acquire", _) => enter(&by, &own).await.map(|(entered, said)| {
                    inside = Some(entered);
                    said
                }),
                ("release", _) => {
                    own.leave();
                    let leave = inside.take().map(|inside| inside.leave);
                    match leave {
                        Some(leave) => leave.await.map(|()| "left".to_owned()),
                        None => Err("it is not inside".to_owned()),
                    }
                }
                ("rounds", count) => rounds(&by, &own, count).await,
                _ => Err(format!("there is no command {command}")),
            });
        }
    });
    Contender {
        name: name.to_owned(),
        // A task that has exited is detected by its missing response.
        tell: Box::new(move |command| drop(commands.send(command.to_owned()))),
        answers,
        opened: false,
        referee,
    }
}
