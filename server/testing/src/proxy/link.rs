//! The proxies between one client and all servers, which fail together. `quorate dev --control` offers them over HTTP.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use tokio::task::JoinSet;

use super::{Settings, Shared, accept};
use crate::port::Port;

/// How a [`Link`] treats its connections.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LinkState {
    /// Passes everything, including what it held while it was frozen.
    Healthy,
    /// Has closed its connections, and refuses new ones.
    Cut,
    /// Accepts connections, but passes nothing and closes nothing.
    Frozen,
}

/// One proxy for each upstream address, on the current runtime. Dropping it closes them.
#[derive(Debug)]
pub struct Link {
    proxies: Vec<Arc<Shared>>,
    tasks: JoinSet<()>,
}

impl Link {
    /// Opens a healthy link.
    ///
    /// # Errors
    ///
    /// The operating system's, if a port cannot be opened.
    pub async fn open(upstreams: impl Iterator<Item = SocketAddr>) -> io::Result<Self> {
        let mut link = Self {
            proxies: Vec::new(),
            tasks: JoinSet::new(),
        };
        for upstream in upstreams {
            let proxy = Shared::new(Port::reserve()?);
            let connect = |settings: &mut Settings| settings.upstream = Some(upstream);
            proxy.settings.send_modify(connect);
            link.tasks.spawn(accept(Arc::clone(&proxy)));
            link.proxies.push(proxy);
        }
        link.set(LinkState::Healthy).await?;
        Ok(link)
    }

    /// Returns the addresses for the client, in the order of the upstream addresses.
    pub fn addresses(&self) -> impl Iterator<Item = SocketAddr> {
        self.proxies.iter().map(|proxy| proxy.port.address())
    }

    /// Changes the state of all proxies together, and waits until that has taken effect.
    ///
    /// # Errors
    ///
    /// If a port cannot be opened again.
    pub async fn set(&mut self, state: LinkState) -> io::Result<()> {
        let is_cut = state == LinkState::Cut;
        for proxy in &self.proxies {
            proxy.settings.send_modify(|settings| {
                settings.refuses = is_cut;
                settings.cuts += u64::from(is_cut);
                settings.hangs = state == LinkState::Frozen;
            });
        }
        for proxy in &self.proxies {
            if !proxy.until_applied().await && !is_cut {
                let address = proxy.port.address();
                return Err(io::Error::other(format!("cannot listen on {address}")));
            }
        }
        Ok(())
    }
}
