//! One connection of a plain gRPC client, and whether calls may use it.
//!
//! There are two reasons not to use a connection. If it cannot be opened, it is not tried again for
//! a second, and after each further failure for longer, as in gRPC's connection back-off. And a
//! node may report that it does not serve, for example while it is draining (gRFC A17). gRPC
//! libraries check this if the service config names a service for health checks.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use tonic::Code;
use tonic::transport::Channel;
use tonic_health::pb::HealthCheckRequest;
use tonic_health::pb::health_check_response::ServingStatus;
use tonic_health::pb::health_client::HealthClient;

/// Waits of gRPC's connection back-off.
const RECONNECT_FIRST: Duration = Duration::from_secs(1);
const RECONNECT_FACTOR: f64 = 1.6;
const RECONNECT_MAX: Duration = Duration::from_secs(120);

/// How long a call waits before it checks again whether a node serves.
const HEALTH_PAUSE: Duration = Duration::from_millis(20);

/// A connection to one node.
pub(crate) struct Subchannel {
    pub(crate) channel: Channel,
    /// Set if the last attempt to open the connection failed.
    failing: Mutex<Option<Failing>>,
    /// Whether the node serves, according to its last health report.
    serves: Arc<AtomicBool>,
}

/// When the connection may be tried again, and the wait before that, without jitter.
#[derive(Debug, Clone, Copy)]
struct Failing {
    until: Instant,
    wait: Duration,
}

impl Subchannel {
    /// A connection to a node. The node is assumed to serve until it reports otherwise.
    pub(crate) fn new(channel: Channel) -> Self {
        Subchannel {
            channel,
            failing: Mutex::new(None),
            serves: Arc::new(AtomicBool::new(true)),
        }
    }

    /// Follows the health that the node reports for `service`. Runs until it is dropped.
    pub(crate) fn watch_health(&self, service: String) -> impl Future<Output = ()> + Send + use<> {
        let (channel, serves) = (self.channel.clone(), self.serves.clone());
        async move {
            let mut health = HealthClient::new(channel);
            loop {
                let request = HealthCheckRequest {
                    service: service.clone(),
                };
                match health.watch(request).await {
                    Ok(answers) => {
                        let mut answers = answers.into_inner();
                        while let Ok(Some(answer)) = answers.message().await {
                            let serving = answer.status() == ServingStatus::Serving;
                            serves.store(serving, Ordering::Relaxed);
                        }
                    }
                    // The node has no health checks, so it is assumed to serve.
                    Err(status) if status.code() == Code::Unimplemented => {
                        serves.store(true, Ordering::Relaxed);
                        return;
                    }
                    Err(_) => {}
                }
                serves.store(false, Ordering::Relaxed);
                tokio::time::sleep(RECONNECT_FIRST).await;
            }
        }
    }

    /// When to check the connection again. `None` if it can be used now.
    pub(crate) fn ready_at(&self) -> Option<Instant> {
        let now = Instant::now();
        if !self.serves.load(Ordering::Relaxed) {
            return Some(now + HEALTH_PAUSE);
        }
        let failing = *self.failing.lock().unwrap_or_else(PoisonError::into_inner);
        failing.map(|failing| failing.until).filter(|until| *until > now)
    }

    /// Records that a call succeeded, so the connection is open.
    pub(crate) fn opened(&self) {
        *self.failing.lock().unwrap_or_else(PoisonError::into_inner) = None;
    }

    /// Records that a call was not sent because the connection could not be opened.
    pub(crate) fn not_opened(&self) {
        let mut failing = self.failing.lock().unwrap_or_else(PoisonError::into_inner);
        let now = Instant::now();
        let wait = match *failing {
            // Another call has already recorded this failure.
            Some(failing) if failing.until > now => return,
            Some(failing) => failing.wait.mul_f64(RECONNECT_FACTOR).min(RECONNECT_MAX),
            None => RECONNECT_FIRST,
        };
        *failing = Some(Failing {
            until: now + wait.mul_f64(jitter()),
            wait,
        });
    }
}

/// A random factor for waits. gRPC makes them up to a fifth shorter or longer.
pub(crate) fn jitter() -> f64 {
    // The clock's nanoseconds are random enough that clients do not retry at the same time.
    let nanos = std::time::SystemTime::now()
        .duration_since(std::time::UNIX_EPOCH)
        .unwrap_or_default()
        .subsec_nanos();
    0.8 + 0.4 * f64::from(nanos % 1_009) / 1_009.0
}
