//! Disruptive clients of the ZooKeeper protocol.

use anyhow::{Result, ensure};
use bytes::BytesMut;
use quorate_protocol::{Request, Xid};

use super::Stage;
use crate::session::Session;
use crate::workload::{create, encode_request, set_data, unwatched};

const PATH: &str = "/disruptor";

/// A round sends all reads in one piece, and waits for their responses.
pub(super) async fn pipelined_reads(stage: &mut Stage) -> Result<()> {
    let read = Request::GetData(unwatched(PATH.to_owned()));
    let count = 3_000 * stage.scale;
    burst(stage, &read, count).await
}

/// A round sends all writes in one piece, and waits for their responses.
pub(super) async fn writes(stage: &mut Stage, count: usize, data_bytes: usize) -> Result<()> {
    let write = Request::SetData(set_data(PATH.to_owned(), &vec![1; data_bytes]));
    let count = count * stage.scale;
    burst(stage, &write, count).await
}

async fn burst(stage: &mut Stage, request: &Request, count: usize) -> Result<()> {
    let mut session = Session::open(stage.address()).await?;
    session
        .ask(&Request::Create(create(PATH.to_owned(), b"")))
        .await?;
    let xids = || (1..).map(Xid).take(count);
    let mut requests = BytesMut::new();
    xids().try_for_each(|xid| encode_request(xid, request, &mut requests))?;
    // The responses are small enough for the socket buffers, so sending cannot wait for receiving.
    let round = async || {
        session.write(&requests).await?;
        for xid in xids() {
            let (code, _) = session.reply(xid).await?;
            ensure!(code == 0, "a request failed with error {code}");
        }
        Ok(())
    };
    stage.disrupt(round).await
}
