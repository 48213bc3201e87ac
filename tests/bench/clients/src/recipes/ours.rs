//! Our recipes in a process of their own, with the commands that are asked for here.

use std::io::BufRead;
use std::time::{Duration, Instant};

use futures_util::future::{BoxFuture, FutureExt};
use quorate_client::Client;
use quorate_recipes::{Election, Error, Mutex};

use crate::library::Failure;
use crate::measure::figures;

type Later<T> = BoxFuture<'static, Result<T, Error>>;
/// Resolves when it has entered, to what makes it leave.
type Enter = Box<dyn Fn() -> Later<Later<()>> + Send + Sync>;

fn contender(client: &Client, recipe: &str, path: &str) -> Enter {
    if recipe == "quorate-lock" {
        let lock = Mutex::new(client, path);
        return Box::new(move || {
            let acquire = lock.acquire();
            async { Ok(acquire.await?.release().boxed()) }.boxed()
        });
    }
    let election = Election::new(client, path);
    Box::new(move || {
        let election = election.clone();
        async move { Ok(election.campaign("").await?.resign().boxed()) }.boxed()
    })
}

/// Reads commands until there are no more.
pub(crate) fn contend(server: &str) -> Result<(), Failure> {
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        .build()?;
    let mut contender = None;
    for line in std::io::stdin().lock().lines() {
        let line = line?;
        let words: Vec<&str> = line.split(' ').collect();
        let done = runtime.block_on(obey(server, &words[1..], &mut contender));
        let answer = done.unwrap_or_else(|error| format!("failed {error}"));
        println!("{} {answer}", words[0]);
    }
    Ok(())
}

async fn obey(
    server: &str,
    words: &[&str],
    opened: &mut Option<(Enter, Option<Later<()>>)>,
) -> Result<String, Failure> {
    let answer = match (words, opened) {
        (["open", recipe, path, _, _, session_ms], opened) => {
            let timeout = Duration::from_millis(session_ms.parse()?);
            let client = Client::builder(server).session_timeout(timeout);
            *opened = Some((contender(&client.connect().await?, recipe, path), None));
            "opened"
        }
        (["acquire"], Some((enter, leave))) => {
            *leave = Some(enter().await?);
            "entered"
        }
        (["release"], Some((_, leave))) => {
            leave.take().ok_or("it is not inside")?.await?;
            "left"
        }
        (["measure", recipe, path, numbers @ ..], _) => {
            let numbers = numbers.iter().map(|number| number.parse());
            let numbers: Vec<u64> = numbers.collect::<Result<_, _>>()?;
            return measure(server, recipe, path, &numbers).await;
        }
        _ => return Err(format!("there is no command {words:?} now").into()),
    };
    Ok(answer.to_owned())
}

/// `numbers` are those of contenders and sessions, and the milliseconds to warm up and to measure.
async fn measure(
    server: &str,
    recipe: &str,
    path: &str,
    numbers: &[u64],
) -> Result<String, Failure> {
    let [contenders, sessions, warm_up, span] = *numbers else {
        return Err("measure takes four numbers".into());
    };
    let mut clients = Vec::new();
    for _ in 0..sessions {
        clients.push(Client::connect(server).await?);
    }
    let begin = Instant::now() + Duration::from_millis(warm_up);
    let end = begin + Duration::from_millis(span);
    let mut running = Vec::new();
    for client in clients.iter().cycle().take(contenders as usize) {
        let enter = contender(client, recipe, path);
        running.push(tokio::spawn(async move {
            let mut turns = Vec::new();
            while Instant::now() < end {
                let leave = enter().await?;
                // It lets go as soon as it has it.
                turns.push(Instant::now());
                leave.await?;
            }
            Ok::<_, Error>(turns)
        }));
    }
    let mut turns = Vec::new();
    for one in running {
        turns.extend(one.await??);
    }
    turns.sort_unstable();
    for client in clients {
        client.close().await;
    }
    let measured = turns
        .windows(2)
        .filter(|turns| turns[1] >= begin && turns[1] < end);
    let took = measured.map(|turns| turns[1] - turns[0]).collect();
    let figures = figures(took, end - begin)?;
    Ok(format!("figures {figures} {}", turns.len()))
}
