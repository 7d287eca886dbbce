//! Gives the concurrent writes of all clients one statement and one commit, as Holdfast's
//! libraries give them one request.
//!
//! A lane has a connection and one statement under way. A row always takes the same lane, so no two
//! statements wait for each other's locks.

use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};

use holdfast_bench::{Class, Failure};
use tokio::sync::{mpsc, oneshot};
use tokio_postgres::{Client, Error, Statement};

use super::failure;

/// The most writes in one statement.
const WRITES_MAX: usize = 256;

/// A write of which one statement can make many.
pub(super) trait Write: Send + Sync + Sized + 'static {
    /// It returns the position of each write that has found its row, counted from 1.
    const STATEMENT: &str;

    /// Names the row that it locks.
    fn row(&self) -> &str;

    fn run(
        client: &Client,
        statement: &Statement,
        writes: &[Self],
    ) -> impl Future<Output = Result<Vec<tokio_postgres::Row>, Error>> + Send;
}

type Waiting<W> = (W, oneshot::Sender<Result<bool, Failure>>);

/// The lanes of one kind of write.
pub(super) struct Lanes<W>(Vec<mpsc::UnboundedSender<Waiting<W>>>);

impl<W: Write> Lanes<W> {
    /// Each connection becomes a lane.
    pub(super) async fn new(connections: Vec<Client>) -> Result<Self, Failure> {
        let mut lanes = Vec::new();
        for client in connections {
            let statement = client.prepare(W::STATEMENT).await;
            let (lane, queue) = mpsc::unbounded_channel();
            tokio::spawn(serve(client, statement.map_err(|error| failure(&error))?, queue));
            lanes.push(lane);
        }
        Ok(Lanes(lanes))
    }

    /// Returns whether the write has found its row, once it is committed.
    pub(super) async fn write(&self, write: W) -> Result<bool, Failure> {
        let ended = || Failure::new(Class::Other, "a lane has ended");
        let hash = BuildHasherDefault::<DefaultHasher>::default().hash_one(write.row());
        let (reply, replied) = oneshot::channel();
        let lane = &self.0[hash as usize % self.0.len()];
        lane.send((write, reply)).map_err(|_| ended())?;
        replied.await.map_err(|_| ended())?
    }
}

async fn serve<W: Write>(
    client: Client,
    statement: Statement,
    mut queue: mpsc::UnboundedReceiver<Waiting<W>>,
) {
    let mut waiting = Vec::new();
    while queue.recv_many(&mut waiting, WRITES_MAX).await > 0 {
        let (writes, replies): (Vec<W>, Vec<_>) = waiting.drain(..).unzip();
        let rows = W::run(&client, &statement, &writes).await;
        let found: Result<Vec<i64>, _> = match rows {
            Ok(rows) => Ok(rows.iter().map(|row| row.get(0)).collect()),
            Err(error) => Err(failure(&error)),
        };
        for (position, reply) in (1..).zip(replies) {
            let is_found = found.as_ref().map(|found| found.contains(&position));
            // The client may have been stopped.
            drop(reply.send(is_found.map_err(Failure::clone)));
        }
    }
}
