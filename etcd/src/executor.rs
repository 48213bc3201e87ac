//! Runs the calls of a connection on that connection's task.
//!
//! With a task for each, threads would contend for the connection's lock, and each answer would be written by itself.

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::task::Poll;

use futures_util::StreamExt as _;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use parking_lot::Mutex;

type Begun = Arc<Mutex<Vec<BoxFuture<'static, ()>>>>;

/// Is given each call while its connection is polled.
#[derive(Clone)]
pub(crate) struct Executor(Begun);

/// Those under way. They end when this is dropped.
pub(crate) struct Calls {
    begun: Begun,
    running: FuturesUnordered<BoxFuture<'static, ()>>,
}

pub(crate) fn new() -> (Executor, Calls) {
    let (begun, running) = (Begun::default(), FuturesUnordered::new());
    (Executor(Arc::clone(&begun)), Calls { begun, running })
}

impl<F: Future<Output = ()> + Send + 'static> hyper::rt::Executor<F> for Executor {
    fn execute(&self, call: F) {
        self.0.lock().push(Box::pin(call));
    }
}

impl Calls {
    /// Runs them until the connection ends.
    pub(crate) async fn beside<C: Future>(&mut self, mut connection: Pin<&mut C>) -> C::Output {
        poll_fn(|context| {
            let ended = connection.as_mut().poll(context);
            self.running.extend(self.begun.lock().drain(..));
            // What they have to send wakes the connection.
            while let Poll::Ready(Some(())) = self.running.poll_next_unpin(context) {}
            ended
        })
        .await
    }
}
