//! Paths with all their parents, and whole subtrees: in one transaction where servers have one, otherwise in steps.

use crate::client::Client;
use crate::error::{Error, Reason};
use crate::operation::Sent;
use crate::pages::ChildPages;

/// Requests under way at a time, of one such call.
const PIPELINED: usize = 256;
/// Deletes in one transaction. Servers do nothing else while they apply one.
const BATCH: usize = 500;
/// Bytes of paths in one, far from what a request may have (`jute.maxbuffer`, 1 MiB).
const BATCH_BYTES: usize = 256 << 10;
/// Transactions under way.
const BATCHES_PIPELINED: usize = 4;
/// Others may create znodes below what is deleted; who never stops has to be stopped first.
const ROUNDS: usize = 16;

impl Client {
    /// Creates a znode and its ancestors if they are missing. New znodes are persistent and empty,
    /// with an open ACL. Quorate creates them in one transaction.
    ///
    /// Cancel safe and idempotent. Znodes that were already created remain.
    ///
    /// # Errors
    ///
    /// Same as [`Client::create`], except that an existing znode is not an error.
    #[doc(alias = "creatingParentsIfNeeded")]
    pub async fn ensure_path(&self, path: &str) -> Result<(), Error> {
        // Most often all is there.
        if self.exists(path).await?.is_some() {
            return Ok(());
        }
        let ends = path.char_indices().skip(1).filter(|(_, c)| *c == '/');
        let ends = ends.map(|(at, _)| at).chain([path.len()]);
        let paths: Vec<&str> = ends.map(|end| &path[..end]).collect();
        let all = paths.iter().fold(self.transaction(), |all, path| {
            all.create(path, b"").if_missing()
        });
        match all.idempotent().await {
            // A client that may not create the parents may still find them there.
            Err(Error::Refused { .. } | Error::TooLarge { .. }) => {}
            done => return done.map(drop),
        }
        let create = |path: &&str| self.create(path, b"").idempotent().send();
        let mut result = Ok(());
        for create in paths.iter().map(create).collect::<Vec<_>>() {
            result = match create.await {
                Err(error) if !error.is(Reason::NodeExists) => Err(error),
                _ => Ok(()),
            };
        }
        result
    }

    /// Lists a znode and all its descendants, parents before children. The listing is not atomic:
    /// znodes created or deleted meanwhile may or may not appear.
    ///
    /// Cancel safe.
    ///
    /// # Errors
    ///
    /// [`Reason::NoNode`] if `path` itself does not exist, or any error of a read.
    pub async fn list_recursive(&self, path: &str) -> Result<Vec<String>, Error> {
        self.list_but(path, &[Reason::NoNode]).await
    }

    /// The same, without the children of znodes below `path` whose list is refused for one of these reasons.
    pub(crate) async fn list_but(
        &self,
        path: &str,
        reasons: &[Reason],
    ) -> Result<Vec<String>, Error> {
        let mut all = vec![path.to_owned()];
        let (mut next, mut has_pages) = (0, true);
        while next < all.len() {
            let batch = all[next..].iter().take(PIPELINED);
            let batch: Vec<_> = batch
                .map(|path| self.all_children(path, has_pages))
                .collect();
            for read in batch {
                match read.await {
                    Ok(names) => {
                        let parent = all[next].clone();
                        all.extend(names.iter().map(|name| join(&parent, name)));
                    }
                    Err(error) if error.is(Reason::Unimplemented) && has_pages => {
                        has_pages = false;
                        break;
                    }
                    Err(error) if next > 0 && reasons.iter().any(|it| error.is(*it)) => {}
                    Err(error) => return Err(error),
                }
                next += 1;
            }
        }
        Ok(all)
    }

    /// Their first page, or all of them, are asked for at once.
    fn all_children(&self, path: &str, in_pages: bool) -> Sent<Vec<String>> {
        if !in_pages {
            let sent = self.children(path).send();
            return Sent::driven(async move { Ok(sent.await?.0) });
        }
        let (first, client, path) = (
            self.children_after(path, "").send(),
            self.clone(),
            path.to_owned(),
        );
        Sent::driven(async move {
            let mut page = first.await?;
            if let Some(last) = page.names.last().filter(|_| page.more) {
                let rest = ChildPages::after(&client, &path, last).rest();
                page.names.extend(rest.await?);
            }
            Ok(page.names)
        })
    }

    /// Deletes a znode and all its descendants, children before parents. Succeeds if the znode does
    /// not exist.
    ///
    /// Quorate deletes up to 10,000 znodes atomically; use [`Transaction::delete_recursive`] to
    /// require that. Otherwise the delete is not atomic: znodes that other clients create meanwhile
    /// are deleted too, and if they keep appearing, the call fails with [`Reason::NotEmpty`].
    ///
    /// Cancel safe and idempotent. Znodes that were already deleted stay deleted.
    ///
    /// # Errors
    ///
    /// Any error of a write.
    ///
    /// [`Transaction::delete_recursive`]: crate::Transaction::delete_recursive
    #[doc(alias = "deletingChildrenIfNeeded")]
    pub async fn delete_recursive(&self, path: &str) -> Result<(), Error> {
        self.delete_recursive_with(path, |_| {}).await
    }

    /// Like [`Client::delete_recursive`], but periodically calls `progress` with a lower bound on
    /// the number of znodes deleted since the previous call.
    ///
    /// # Errors
    ///
    /// Same as [`Client::delete_recursive`].
    pub async fn delete_recursive_with(
        &self,
        path: &str,
        mut progress: impl FnMut(usize),
    ) -> Result<(), Error> {
        match self.delete_subtrees(path, &mut progress).await {
            // One by one takes fewer permissions, and no more of a server than ZooKeeper has.
            Err(error) if error.reason().is_some() && !error.is(Reason::NotEmpty) => {}
            done => return done,
        }
        let mut result = Ok(());
        for _ in 0..ROUNDS {
            let mut all = match self.list_recursive(path).await {
                Err(error) if error.is(Reason::NoNode) => return Ok(()),
                all => all?,
            };
            all.reverse();
            result = self.delete_all(&all, &mut progress).await;
            if !result
                .as_ref()
                .is_err_and(|error| error.is(Reason::NotEmpty))
            {
                break;
            }
        }
        result
    }

    /// What is too large for one transaction loses a page of its children first, again and again.
    async fn delete_subtrees(
        &self,
        top: &str,
        progress: &mut impl FnMut(usize),
    ) -> Result<(), Error> {
        // Each with the fewest children that it was seen with, and how often it has had no fewer since.
        let entry = |paths: Vec<String>| (paths, i32::MAX, 0);
        let mut pending = vec![entry(vec![top.to_owned()])];
        while let Some((mut paths, fewest, in_vain)) = pending.pop() {
            let all = paths
                .iter()
                .fold(self.transaction(), |all, path| all.delete_recursive(path));
            match all.idempotent().await {
                Ok(_) => progress(paths.len()),
                Err(error) if !error.is(Reason::NotEmpty) || in_vain == ROUNDS => {
                    return Err(error);
                }
                Err(_) if paths.len() > 1 => {
                    let half = paths.split_off(paths.len() / 2);
                    pending.extend([entry(half), entry(paths)]);
                }
                Err(_) => {
                    let page = match self.children_after(&paths[0], "").limit(BATCH).await {
                        Err(error) if error.is(Reason::NoNode) => continue,
                        page => page?,
                    };
                    let mut children: Vec<_> = page
                        .names
                        .iter()
                        .map(|name| join(&paths[0], name))
                        .collect();
                    children.truncate(batch_length(&children));
                    pending.push(match page.stat.num_children {
                        count if count < fewest => (paths, count, 0),
                        _ => (paths, fewest, in_vain + 1),
                    });
                    pending.push(entry(children));
                }
            }
        }
        Ok(())
    }

    async fn delete_all(
        &self,
        mut paths: &[String],
        progress: &mut impl FnMut(usize),
    ) -> Result<(), Error> {
        while !paths.is_empty() {
            let mut sent = Vec::new();
            while !paths.is_empty() && sent.len() < BATCHES_PIPELINED {
                let (batch, others) = paths.split_at(batch_length(paths));
                let deletes = batch
                    .iter()
                    .fold(self.transaction(), |all, path| all.delete(path));
                sent.push((batch, deletes.idempotent().send()));
                paths = others;
            }
            for (batch, deletes) in sent {
                match deletes.await {
                    Ok(_) => {}
                    // All or none: what another client has changed meanwhile stands in the way of the others.
                    Err(Error::Refused { .. } | Error::TooLarge { .. }) => {
                        self.delete_singly(batch).await?;
                    }
                    Err(error) => return Err(error),
                }
                progress(batch.len());
            }
        }
        Ok(())
    }

    async fn delete_singly(&self, paths: &[String]) -> Result<(), Error> {
        let deletes = paths
            .iter()
            .map(|path| self.delete(path).idempotent().send());
        let mut result = Ok(());
        for delete in deletes.collect::<Vec<_>>() {
            match delete.await {
                // Rather another reason than that a child was not permitted to go, or has come.
                Err(error)
                    if !error.is(Reason::NoNode)
                        && (result.is_ok() || !error.is(Reason::NotEmpty)) =>
                {
                    result = Err(error);
                }
                _ => {}
            }
        }
        result
    }
}

fn batch_length(paths: &[String]) -> usize {
    let mut bytes = 0;
    let fits = |path: &&String| {
        bytes += path.len() + 16;
        bytes <= BATCH_BYTES
    };
    paths.iter().take(BATCH).take_while(fits).count().max(1)
}

/// The path of a child.
pub(crate) fn join(parent: &str, name: &str) -> String {
    match parent {
        "/" => format!("/{name}"),
        parent => format!("{parent}/{name}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_batch_is_bounded_in_znodes_and_in_bytes_and_never_empty() {
        let short = vec!["/a".to_owned(); 2 * BATCH];
        assert_eq!(batch_length(&short), BATCH);
        let long = vec!["x".repeat(BATCH_BYTES / 4); 10];
        assert_eq!(batch_length(&long), 3);
        assert_eq!(batch_length(&["x".repeat(2 * BATCH_BYTES)]), 1);
    }
}
