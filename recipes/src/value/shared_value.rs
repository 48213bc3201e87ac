//! A value that all clients see and any may replace.
//!
//! The data of the znode is the value and nothing else, so that any other client reads and writes it:
//! Curator's `SharedValue`, or a person with a shell. A handle that has written keeps one ephemeral
//! child in the znode (`own-` and 32 digits) until it is dropped, by which it recognises its own writes.

use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::Bytes;
use futures_core::Stream;
use quorate_client::watch::Watcher;
use quorate_client::{AclEntry, Reason, Zxid};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::Error;
use crate::shared::directory::owner;
use crate::shared::waiting;
use crate::value::cas::{Base, Cell, Version};

/// How a [`SharedValue`] is encoded in its znode.
pub struct Format<T> {
    /// The name of such a value in errors.
    wanted: &'static str,
    encode: fn(&T) -> Result<Vec<u8>, String>,
    decode: fn(&[u8]) -> Result<T, String>,
}

impl<T> Format<T> {
    /// Defines a custom format. `wanted` describes it in error messages, for example
    /// `"a protobuf of Config"`.
    pub const fn new(
        wanted: &'static str,
        encode: fn(&T) -> Result<Vec<u8>, String>,
        decode: fn(&[u8]) -> Result<T, String>,
    ) -> Self {
        Self {
            wanted,
            encode,
            decode,
        }
    }
}

impl<T: Serialize + DeserializeOwned> Format<T> {
    /// JSON.
    pub const JSON: Self = Self::new(
        "JSON of the value's type",
        |value| serde_json::to_vec(value).map_err(|error| error.to_string()),
        |data| serde_json::from_slice(data).map_err(|error| error.to_string()),
    );
}

impl Format<Bytes> {
    /// Raw bytes.
    pub const BYTES: Self = Self::new(
        "bytes",
        |value| Ok(value.to_vec()),
        |data| Ok(Bytes::copy_from_slice(data)),
    );
}

impl<T> Clone for Format<T> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<T> Copy for Format<T> {}

impl<T> std::fmt::Debug for Format<T> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(self.wanted)
    }
}

/// A value, with its version.
#[derive(Clone, Debug)]
pub struct Versioned<T> {
    /// The value.
    pub value: T,
    /// The version, to pass to [`SharedValue::try_set`].
    pub version: Version,
}

/// A shared value that any client can read, replace and watch.
///
/// Each write is applied exactly once or not at all, even if the connection is lost before the
/// response. The outcome ([`Error::outcome`]) can be unknown only if the session also ends at that
/// moment and another client writes too.
///
/// Cheap to clone. Writes through a handle and its clones are serialized.
///
/// ```no_run
/// # use quorate_client::Client;
/// # use quorate_recipes::{Error, SharedValue};
/// #[derive(serde::Serialize, serde::Deserialize)]
/// struct Limits {
///     requests_per_second: u32,
/// }
///
/// # async fn example(client: &Client) -> Result<(), Error> {
/// let limits = SharedValue::<Limits>::json(client, "/config/limits");
/// limits
///     .update(|now| Limits {
///         requests_per_second: now.map_or(100, |now| now.requests_per_second * 2),
///     })
///     .await?;
///
/// let mut values = limits.watch();
/// while let Some(now) = values.next().await {
///     match now? {
///         Some(now) => println!("{}", now.value.requests_per_second),
///         None => println!("no limits"),
///     }
/// }
/// # Ok(())
/// # }
/// ```
///
/// # Limitations
///
/// Reads come from the connected server, which may lag; call
/// [`Client::sync`](quorate_client::Client::sync) first if that matters. If the response to a
/// create is lost and another client deletes the value meanwhile, the value is created again.
#[doc(alias("NodeCache", "DistributedAtomicValue"))]
pub struct SharedValue<T = Bytes> {
    cell: Cell,
    format: Format<T>,
}

impl<T> Clone for SharedValue<T> {
    fn clone(&self) -> Self {
        Self {
            cell: self.cell.clone(),
            format: self.format,
        }
    }
}

impl<T> std::fmt::Debug for SharedValue<T> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("SharedValue")
            .field("path", &self.cell.path())
            .field("format", &self.format)
            .finish_non_exhaustive()
    }
}

impl SharedValue {
    /// Creates a handle for a value of raw bytes. The znode is created on the first write.
    pub fn new(client: &quorate_client::Client, path: &str) -> Self {
        Self::with_format(client, path, Format::BYTES)
    }
}

impl<T: Serialize + DeserializeOwned> SharedValue<T> {
    /// Creates a handle for a value stored as JSON.
    pub fn json(client: &quorate_client::Client, path: &str) -> Self {
        Self::with_format(client, path, Format::JSON)
    }
}

impl<T> SharedValue<T> {
    /// Creates a handle for a value stored in `format`.
    pub fn with_format(client: &quorate_client::Client, path: &str, format: Format<T>) -> Self {
        let cell = Cell::new(client, path);
        Self { cell, format }
    }

    /// Sets the ACL used if this handle creates the znode. Default: open. Writers also need CREATE
    /// permission on the znode.
    #[must_use]
    pub fn acl(mut self, acl: impl Into<Vec<AclEntry>>) -> Self {
        self.cell.set_acl(acl.into());
        self
    }

    /// Sets how many times [`SharedValue::update`] is attempted under contention. Default: 64.
    #[must_use]
    pub fn attempts(mut self, attempts: u32) -> Self {
        self.cell.set_attempts(attempts);
        self
    }

    /// Reads the value and its version, or `None` if the znode does not exist.
    ///
    /// Cancel safe.
    ///
    /// # Errors
    ///
    /// [`Error::Foreign`] if the data is not in the format or belongs to another recipe; client
    /// errors.
    pub async fn get(&self) -> Result<Option<Versioned<T>>, Error> {
        let Some((data, stat)) = self.cell.read().await? else {
            return Ok(None);
        };
        let version = Version::of(&stat);
        let value = self.decode(&data)?;
        Ok(Some(Versioned { value, version }))
    }

    /// Replaces the value unconditionally, creating the znode if necessary.
    ///
    /// Cancel safe: if the future is dropped early, the write may still be applied.
    ///
    /// # Errors
    ///
    /// [`Error::Unwritable`]; [`Error::Foreign`] if the znode belongs to another recipe; client
    /// errors.
    pub async fn set(&self, value: &T) -> Result<Version, Error> {
        let data = self.encode(value)?;
        self.cell.put(&data).await
    }

    /// Replaces the value if it still has `version`. Returns `None` if the value was changed,
    /// deleted or recreated.
    ///
    /// Cancel safe in the same way as [`SharedValue::set`].
    ///
    /// # Errors
    ///
    /// Same as [`SharedValue::set`].
    pub async fn try_set(&self, value: &T, version: Version) -> Result<Option<Version>, Error> {
        let data = self.encode(value)?;
        self.cell.write(Base::At(version), &data).await
    }

    /// Creates the znode with `value`. Returns `None` if it already exists.
    ///
    /// Cancel safe in the same way as [`SharedValue::set`].
    ///
    /// # Errors
    ///
    /// Same as [`SharedValue::set`].
    pub async fn initialize(&self, value: &T) -> Result<Option<Version>, Error> {
        let data = self.encode(value)?;
        self.cell.write(Base::Absent, &data).await
    }

    /// Replaces the value atomically with the result of `change`, which receives `None` if the
    /// znode does not exist. On a conflicting write, `change` is called again with the new value.
    ///
    /// Cancel safe in the same way as [`SharedValue::set`].
    ///
    /// # Errors
    ///
    /// [`Error::Contended`]; [`Error::Foreign`]; client errors.
    pub async fn update(
        &self,
        mut change: impl FnMut(Option<T>) -> T,
    ) -> Result<Versioned<T>, Error> {
        let updated = self.try_update(|now| Some(change(now))).await?;
        match updated {
            Some(updated) => Ok(updated),
            None => unreachable!("the closure always wants a change"),
        }
    }

    /// Like [`SharedValue::update`], but leaves the value unchanged if `change` returns `None`.
    ///
    /// Cancel safe in the same way as [`SharedValue::set`].
    ///
    /// # Errors
    ///
    /// Same as [`SharedValue::update`].
    pub async fn try_update(
        &self,
        mut change: impl FnMut(Option<T>) -> Option<T>,
    ) -> Result<Option<Versioned<T>>, Error> {
        let change = |data: Option<&[u8]>| {
            let now = data.map(|data| self.decode(data)).transpose()?;
            let Some(value) = change(now) else {
                return Ok((None, None));
            };
            Ok((Some(self.encode(&value)?), Some(value)))
        };
        let updated = self.cell.update(change).await?;
        let value = updated.answer.zip(updated.version);
        Ok(value.map(|(value, version)| Versioned { value, version }))
    }

    /// Deletes the znode. Returns `false` if it does not exist.
    ///
    /// Cancel safe in the same way as [`SharedValue::set`].
    ///
    /// # Errors
    ///
    /// [`Reason::NotEmpty`] if the znode has unrelated children; [`Error::Foreign`] if it belongs
    /// to another recipe; client errors.
    pub async fn remove(&self) -> Result<bool, Error> {
        self.cell.remove().await
    }

    fn encode(&self, value: &T) -> Result<Vec<u8>, Error> {
        let data = (self.format.encode)(value).and_then(|data| match owner(&data) {
            // Nobody could read or remove it as a value.
            Some(kind) => Err(format!(
                "its field \"recipe\" would make it the record of {kind}"
            )),
            None => Ok(data),
        });
        data.map_err(|what| Error::Unwritable {
            path: self.cell.path().to_owned(),
            what,
        })
    }

    fn decode(&self, data: &[u8]) -> Result<T, Error> {
        (self.format.decode)(data).map_err(|found| Error::Foreign {
            path: self.cell.path().to_owned(),
            found: format!("other data ({found})"),
            wanted: self.format.wanted,
        })
    }
}

impl<T: Send + 'static> SharedValue<T> {
    /// Returns a stream of the current value and its later versions. A slow reader may skip
    /// intermediate versions but always receives the latest, and never receives one twice.
    pub fn watch(&self) -> Values<T> {
        Values {
            state: State::Idle(Box::new(Watching {
                value: self.clone(),
                last: None,
                watcher: None,
            })),
        }
    }
}

/// A stream of a znode's values, with `None` while the znode does not exist. See
/// [`SharedValue::watch`].
///
/// The stream survives connection loss. It continues after an [`Error::Foreign`]; any other error
/// ends it.
#[derive(Debug)]
pub struct Values<T> {
    state: State<T>,
}

type Looked<T> = (Box<Watching<T>>, Result<Option<Versioned<T>>, Error>);

enum State<T> {
    Idle(Box<Watching<T>>),
    Looking(Pin<Box<dyn Future<Output = Looked<T>> + Send>>),
    Over,
}

impl<T> std::fmt::Debug for State<T> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::Idle(_) => "Idle",
            Self::Looking(_) => "Looking",
            Self::Over => "Over",
        })
    }
}

struct Watching<T> {
    value: SharedValue<T>,
    /// The write that the last item was of; [`Zxid::ZERO`] if there was no value.
    last: Option<Zxid>,
    /// Since the last item.
    watcher: Option<Watcher>,
}

impl<T> Watching<T> {
    async fn next(&mut self) -> Result<Option<Versioned<T>>, Error> {
        loop {
            if let Some(watcher) = self.watcher.take() {
                // It is read again, whatever the event. After an expiry, in the next session.
                watcher.changed().await.ok();
            }
            let (client, path) = (self.value.cell.client(), self.value.cell.path());
            let read = match waiting::read(client, || client.get(path).watch()).await {
                Ok((read, watcher)) => {
                    self.watcher = Some(watcher);
                    Some(read)
                }
                Err(error) if error.is(Reason::NoNode) => {
                    let (stat, watcher) =
                        waiting::read(client, || client.exists(path).watch()).await?;
                    if stat.is_some() {
                        continue;
                    }
                    self.watcher = Some(watcher);
                    None
                }
                Err(error) => return Err(error.into()),
            };
            let mzxid = read.as_ref().map_or(Zxid::ZERO, |(_, stat)| stat.mzxid);
            // A watch tells of other things as well.
            if self.last.replace(mzxid) == Some(mzxid) {
                continue;
            }
            let Some((data, stat)) = read else {
                return Ok(None);
            };
            self.value.cell.refuse_others(&data)?;
            let version = Version::of(&stat);
            let value = self.value.decode(&data)?;
            return Ok(Some(Versioned { value, version }));
        }
    }
}

impl<T: Send + 'static> Values<T> {
    /// Waits for the next value, or returns `None` when the stream has ended. Cancel safe.
    ///
    /// # Errors
    ///
    /// [`Error::Foreign`], after which the stream continues; client errors, once the session has
    /// ended.
    pub async fn next(&mut self) -> Option<Result<Option<Versioned<T>>, Error>> {
        std::future::poll_fn(|context| Pin::new(&mut *self).poll_next(context)).await
    }
}

impl<T: Send + 'static> Stream for Values<T> {
    type Item = Result<Option<Versioned<T>>, Error>;

    fn poll_next(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let this = self.get_mut();
        loop {
            match std::mem::replace(&mut this.state, State::Over) {
                State::Idle(mut watching) => {
                    this.state = State::Looking(Box::pin(async move {
                        let item = watching.next().await;
                        (watching, item)
                    }));
                }
                State::Looking(mut looking) => {
                    let Poll::Ready((watching, item)) = looking.as_mut().poll(context) else {
                        this.state = State::Looking(looking);
                        return Poll::Pending;
                    };
                    if matches!(item, Ok(_) | Err(Error::Foreign { .. })) {
                        this.state = State::Idle(watching);
                    }
                    return Poll::Ready(Some(item));
                }
                State::Over => return Poll::Ready(None),
            }
        }
    }
}
