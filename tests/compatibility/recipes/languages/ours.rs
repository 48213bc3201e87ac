//! Our locks and our election, as contenders like the others.

use quorate_client::Client;
use quorate_recipes::election::Compat;
use quorate_recipes::{Acquire, Election, Error, Lease, Mutex, Naming, ReadWriteLock, Semaphore};

use super::contender::{Enter, Inside, Later};

/// `recipe` is `quorate-lock:`, `-read:` or `-write:` and a naming, `quorate-semaphore:` and a size, or
/// `quorate-election:` and with whom.
pub(super) fn recipe(client: &Client, recipe: &str, path: &str, name: &str) -> Enter {
    let (kind, argument) = recipe.split_once(':').unwrap();
    let naming = match argument {
        "kazoo" => Naming::Kazoo,
        "java" => Naming::JavaRecipe,
        "curator" => Naming::Curator,
        _ => Naming::default(),
    };
    let shared = ReadWriteLock::new(client, path).naming(naming);
    match kind {
        "quorate-lock" => {
            let lock = Mutex::new(client, path).naming(naming);
            by(move || lock.acquire())
        }
        "quorate-read" => by(move || shared.read()),
        "quorate-write" => by(move || shared.write()),
        "quorate-semaphore" => {
            let semaphore = Semaphore::new(client, path, argument.parse().unwrap());
            by(move || semaphore.acquire())
        }
        "quorate-election" => {
            let compat = match argument {
                "latch" => Compat::Latch,
                "selector" => Compat::Selector,
                "kazoo" => Compat::Kazoo,
                "native" => Compat::Native,
                _ => Compat::default(),
            };
            let election = Election::new(client, path).compat(compat).identity(name);
            Box::new(move || {
                let election = election.clone();
                Box::pin(async move {
                    let leadership = told(election.campaign("").await)?;
                    let lease = leadership.term().lease().clone();
                    Ok(inside(lease, Box::pin(leadership.resign())))
                })
            })
        }
        _ => panic!("there is no recipe {recipe}"),
    }
}

fn by(acquire: impl Fn() -> Acquire + Send + Sync + 'static) -> Enter {
    Box::new(move || {
        let acquire = acquire();
        Box::pin(async move {
            let guard = told(acquire.await)?;
            Ok(inside(guard.lease().clone(), Box::pin(guard.release())))
        })
    })
}

fn inside(lease: Lease, leave: Later<Result<(), Error>>) -> Inside {
    Inside {
        stopped: Box::pin(async move { lease.stopping().await.to_string() }),
        leave: Box::pin(async move { told(leave.await) }),
    }
}

/// With its error as an answer has it.
fn told<T>(result: Result<T, Error>) -> Result<T, String> {
    result.map_err(|error| error.to_string())
}
