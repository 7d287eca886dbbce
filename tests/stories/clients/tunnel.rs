//! A port that passes its connections on, as a tunnel or a balancer does.

use std::sync::{Arc, Mutex};

use tokio::io::copy_bidirectional;
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinHandle;

pub(super) struct Tunnel {
    pub(super) address: String,
    state: Arc<Mutex<State>>,
    accepting: JoinHandle<()>,
}

struct State {
    target: String,
    connections: Vec<JoinHandle<()>>,
}

impl Tunnel {
    pub(super) async fn open(target: String) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let connections = Vec::new();
        let state = Arc::new(Mutex::new(State { target, connections }));
        let shared = state.clone();
        let accepting = tokio::spawn(async move {
            loop {
                let (near, _) = listener.accept().await.unwrap();
                let mut state = shared.lock().unwrap();
                let target = state.target.clone();
                // The client sees an error as the end of its connection.
                let connection = tokio::spawn(async move { drop(pass_on(near, target).await) });
                state.connections.push(connection);
            }
        });
        Self {
            address,
            state,
            accepting,
        }
    }

    /// The number of connections so far.
    pub(super) fn accepted(&self) -> usize {
        self.state.lock().unwrap().connections.len()
    }

    /// Open connections stay where they are.
    pub(super) fn lead_to(&self, target: String) {
        self.state.lock().unwrap().target = target;
    }

    /// Also ends the open connections.
    pub(super) async fn switch_to(&self, target: String) {
        self.lead_to(target);
        let count = self.cut();
        holdfast_tests::eventually("the tunnel's connections end", async || {
            let state = self.state.lock().unwrap();
            state.connections[..count].iter().all(JoinHandle::is_finished)
        })
        .await;
    }

    fn cut(&self) -> usize {
        let state = self.state.lock().unwrap();
        state.connections.iter().for_each(JoinHandle::abort);
        state.connections.len()
    }
}

impl Drop for Tunnel {
    fn drop(&mut self) {
        self.accepting.abort();
        self.cut();
    }
}

async fn pass_on(mut near: TcpStream, target: String) -> std::io::Result<()> {
    let mut far = TcpStream::connect(target).await?;
    near.set_nodelay(true)?;
    far.set_nodelay(true)?;
    copy_bidirectional(&mut near, &mut far).await.map(drop)
}
