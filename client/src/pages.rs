//! Any number of children, with the memory of a page.

use crate::client::Client;
use crate::error::{Error, Reason};

/// The names of a znode's children, a page at a time. See [`Client::children_in_pages`].
#[derive(Debug)]
pub struct ChildPages {
    client: Client,
    path: String,
    /// The last name so far; `None` after the last page.
    after: Option<String>,
}

impl Client {
    /// Lists a znode's children page by page, sorted by name, however many there are.
    ///
    /// A child that exists throughout the listing appears exactly once; one created or deleted
    /// meanwhile appears at most once. A server without paging support returns all names as one
    /// page.
    ///
    /// ```no_run
    /// # use quorate_client::{Client, Error};
    /// # async fn example(client: &Client) -> Result<(), Error> {
    /// let mut pages = client.children_in_pages("/jobs");
    /// while let Some(names) = pages.next().await? {
    ///     println!("{names:?}");
    /// }
    /// # Ok(())
    /// # }
    /// ```
    pub fn children_in_pages(&self, path: &str) -> ChildPages {
        ChildPages::after(self, path, "")
    }
}

impl ChildPages {
    pub(crate) fn after(client: &Client, path: &str, name: &str) -> Self {
        Self {
            client: client.clone(),
            path: path.to_owned(),
            after: Some(name.to_owned()),
        }
    }

    /// Returns the next page of names, or `None` after the last page. Cancel safe.
    ///
    /// # Errors
    ///
    /// Same as [`Client::children`]. After an error, the next call retries the same page.
    pub async fn next(&mut self) -> Result<Option<Vec<String>>, Error> {
        let Some(after) = &self.after else {
            return Ok(None);
        };
        let (names, more) = match self.client.children_after(&self.path, after).await {
            Ok(page) => (page.names, page.more),
            Err(error) if error.is(Reason::Unimplemented) => {
                let (mut names, _) = self.client.children(&self.path).await?;
                names.retain(|name| name > after);
                names.sort_unstable();
                (names, false)
            }
            Err(error) => return Err(error),
        };
        self.after = names.last().filter(|_| more).cloned();
        Ok(Some(names).filter(|names| !names.is_empty()))
    }

    /// All that are left.
    pub(crate) async fn rest(mut self) -> Result<Vec<String>, Error> {
        let mut all = Vec::new();
        while let Some(names) = self.next().await? {
            all.extend(names);
        }
        Ok(all)
    }
}
