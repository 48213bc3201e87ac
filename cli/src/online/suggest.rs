//! What a refusal leaves open, looked up at once: the path that was meant, the version that there is.

use quorate_client::{Client, Error, Reason};
use quorate_protocol::ZnodePath;

use super::output::escaped;
use crate::Failure;
use crate::shared::spelling::nearest;

/// Among more siblings nobody looks for a name.
const SIBLINGS_MAX: i32 = 10_000;

/// Makes a request. If it fails, the complaint names what was probably meant.
pub(crate) async fn asked<T>(
    client: &Client,
    request: impl IntoFuture<Output = Result<T, Error>>,
) -> Result<T, Failure> {
    match request.await {
        Ok(answer) => Ok(answer),
        Err(error) => Err(explained(client, error).await),
    }
}

/// The complaint about an error, with what was probably meant.
pub(crate) async fn explained(client: &Client, error: Error) -> Failure {
    let hint = hint(client, &error).await;
    let mut failure = Failure::from(error);
    if let Some(hint) = hint {
        failure.message = format!("{}: {hint}", failure.message);
    }
    failure
}

/// What was probably meant, or the version that there is.
pub(crate) async fn hint(client: &Client, error: &Error) -> Option<String> {
    let path = error.target().path();
    let operation = error.target().operation();
    match (error, error.reason()) {
        (Error::InvalidPath { .. }, _) => tidied(path).as_deref().map(meant),
        (_, Some(Reason::NoNode)) => {
            let similar = similar(client, path, operation == "create").await;
            similar.as_deref().map(meant)
        }
        (_, Some(Reason::BadVersion)) => {
            let stat = client.exists(path).fail_fast().await.ok()??;
            // That of the ACL is counted on its own.
            Some(match operation.contains("ACL") {
                true => format!("the current ACL version is {}", stat.aversion),
                false => format!("the current version is {}", stat.version),
            })
        }
        _ => None,
    }
}

fn meant(path: &str) -> String {
    format!("did you mean {}?", escaped(path))
}

/// `app//x/` becomes `/app/x`.
fn tidied(path: &str) -> Option<String> {
    let names = path
        .split('/')
        .filter(|name| !matches!(*name, "" | "." | ".."));
    let tidy: String = names.map(|name| format!("/{name}")).collect();
    ZnodePath::check(&tidy).ok().map(|()| tidy)
}

/// A path that exists, and reads much like this one. Of one that `is_new` only the parents are looked for.
pub(crate) async fn similar(client: &Client, path: &str, is_new: bool) -> Option<String> {
    let names: Vec<&str> = path.strip_prefix('/')?.split('/').collect();
    let (last, parents) = names.split_last()?;
    let mut found = String::new();
    for name in parents.iter().chain((!is_new).then_some(last)) {
        let next = format!("{found}/{name}");
        let stat = client.exists(&next).fail_fast().await.ok()?;
        found = match stat {
            Some(_) => next,
            None => format!("{found}/{}", nearest_child(client, &found, name).await?),
        };
    }
    if is_new {
        found = format!("{found}/{last}");
    }
    (found != path).then_some(found)
}

async fn nearest_child(client: &Client, parent: &str, name: &str) -> Option<String> {
    let parent = if parent.is_empty() { "/" } else { parent };
    let stat = client.exists(parent).fail_fast().await.ok()??;
    if stat.num_children > SIBLINGS_MAX {
        return None;
    }
    let (names, _) = client.children(parent).fail_fast().await.ok()?;
    nearest(name, names)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_path_typed_like_a_file_becomes_one_of_a_znode() {
        assert_eq!(tidied("app//x/").as_deref(), Some("/app/x"));
        assert_eq!(tidied("/app/").as_deref(), Some("/app"));
        assert_eq!(tidied("/a\nb"), None);
    }
}
