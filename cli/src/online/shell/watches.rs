//! The watches of a shell: what happens is told between its lines.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use quorate_client::watch::{Event, Item};
use quorate_client::{Client, Error, EventType};
use tokio::task::JoinHandle;

use super::super::output::escaped;
use super::Printer;

pub(super) struct Watches {
    printer: Printer,
    is_on: Arc<AtomicBool>,
    running: Vec<(String, JoinHandle<()>)>,
}

impl Watches {
    pub(super) fn new(printer: Printer) -> Self {
        Self {
            printer,
            is_on: Arc::new(AtomicBool::new(true)),
            running: Vec::new(),
        }
    }

    /// Whether events are told; sets it, if it is given.
    pub(super) fn are_printed(&self, set: Option<bool>) -> bool {
        if let Some(on) = set {
            self.is_on.store(on, Ordering::Relaxed);
        }
        self.is_on.load(Ordering::Relaxed)
    }

    /// Tells of the next change of a znode, or of its children.
    pub(super) async fn once(&mut self, client: &Client, path: &str) -> Result<(), Error> {
        let (_, data) = client.exists(path).watch().await?;
        // The children of what is not there cannot be watched.
        let children = client.children(path).watch().await.ok();
        let tell = self.teller();
        let task = tokio::spawn(async move {
            let event = match children {
                None => data.changed().await,
                Some((_, children)) => tokio::select! {
                    event = data.changed() => event,
                    event = children.changed() => event,
                },
            };
            if let Ok(event) = event {
                tell(&event);
            }
        });
        self.running.push((path.to_owned(), task));
        Ok(())
    }

    /// Tells of every change, until it is removed.
    pub(super) async fn always(
        &mut self,
        client: &Client,
        path: &str,
        recursive: bool,
    ) -> Result<(), Error> {
        let watch = match recursive {
            true => client.watch(path).recursive(),
            false => client.watch(path),
        };
        let mut events = watch.await?;
        let tell = self.teller();
        let printer = self.printer.clone();
        let task = tokio::spawn(async move {
            while let Ok(item) = events.next().await {
                match item {
                    Item::Event(event) => tell(&event),
                    _ => {
                        printer(
                            "the connection was interrupted and events may have been missed: re-read the watched znodes",
                        );
                    }
                }
            }
        });
        self.running.push((path.to_owned(), task));
        Ok(())
    }

    /// Removes those on a path, and says whether there was one.
    pub(super) fn remove(&mut self, path: &str) -> bool {
        self.running.retain(|(_, task)| !task.is_finished());
        let (removed, kept) = self.running.drain(..).partition(|(of, _)| of == path);
        self.running = kept;
        let removed: Vec<(String, JoinHandle<()>)> = removed;
        removed.iter().for_each(|(_, task)| task.abort());
        !removed.is_empty()
    }

    fn teller(&self) -> impl Fn(&Event) + Send + 'static {
        let (is_on, printer) = (Arc::clone(&self.is_on), self.printer.clone());
        move |event| {
            if is_on.load(Ordering::Relaxed) {
                printer(&words(event));
            }
        }
    }
}

impl Drop for Watches {
    fn drop(&mut self) {
        self.running.iter().for_each(|(_, task)| task.abort());
    }
}

/// With ZooKeeper's name of the event, which scripts look for.
fn words(event: &Event) -> String {
    let kind = match event.kind {
        EventType::NodeCreated => "NodeCreated",
        EventType::NodeDeleted => "NodeDeleted",
        EventType::NodeDataChanged => "NodeDataChanged",
        EventType::NodeChildrenChanged => "NodeChildrenChanged",
    };
    format!("WatchedEvent type:{kind} path:{}", escaped(&event.path))
}
