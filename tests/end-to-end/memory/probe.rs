//! A client that takes and releases a new lock on each port, with a new session and a new lease.

use std::error::Error;
use std::net::SocketAddr;

use quorate_tests::client::{EPHEMERAL, PERSISTENT, SEQUENTIAL, create, delete, exists};

use super::*;

/// The ports of one server.
pub(super) struct ServerPorts {
    zookeeper: SocketAddr,
    etcd: String,
}

impl ServerPorts {
    pub(super) fn of(ensemble: &Ensemble, id: u64) -> Self {
        Self {
            zookeeper: ensemble.address(id),
            etcd: Gateway::of(ensemble, id).address.to_string(),
        }
    }

    /// Fails if the server is unavailable, and panics if it rejects a request for lack of memory.
    pub(super) fn take_locks(&self, runtime: &Runtime) -> Result<(), Box<dyn Error>> {
        let mut session = Connection::open(self.zookeeper, SESSION_MS)?;
        let directory = format!("/probe-{:x}", session.session().id.get());
        let mut call = |request| {
            let reply = session.call(&request)?;
            assert_eq!(reply.code(), 0, "{request:?} at {}", self.zookeeper);
            std::io::Result::Ok(reply)
        };
        call(create(&directory, b"", PERSISTENT))?;
        let contender = format!("{directory}/lock-");
        let own = call(create(&contender, b"me", EPHEMERAL | SEQUENTIAL))?;
        call(exists(own.path().unwrap(), true))?;
        call(delete(own.path().unwrap(), -1))?;
        call(delete(&directory, -1))?;
        call(Request::CloseSession)?;
        let client = runtime.block_on(Client::connect(&self.etcd, None))?;
        let taken = runtime.block_on(take_etcd_lock(&client, directory));
        Ok(taken
            .inspect_err(|it| assert!(!it.message().contains("close to its memory"), "{it}"))?)
    }
}

async fn take_etcd_lock(client: &Client, name: String) -> Result<(), Status> {
    let request = LeaseGrantRequest {
        ttl: LEASE_SECONDS,
        id: 0,
    };
    let lease: LeaseResponse = client.call(GRANT, &request).await?;
    let (name, lease) = (name.into(), lease.id);
    let request = LockRequest { name, lease };
    let _: Acknowledgement = client.call("/v3lockpb.Lock/Lock", &request).await?;
    let _: Acknowledgement = client.call(REVOKE, &LeaseId { id: lease }).await?;
    Ok(())
}
