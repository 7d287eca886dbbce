//! Checks that the simulated network treats calls as a real one would.
#![cfg(madsim)]

use std::future::Future;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::num::NonZeroU64;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;

use futures::stream::{self, StreamExt};
use holdfast_network::client::Grpc;
use holdfast_network::codegen::http::uri::PathAndQuery;
use holdfast_network::codegen::{BoxFuture, BoxMessage, BoxMessageStream, Service};
use holdfast_network::transport::{Channel, Endpoint, NamedService, Server};
use holdfast_network::{Code, Request, Response, Status, Streaming, bandwidth, network};
use madsim::runtime::{Handle, NodeHandle, Runtime};
use tokio::time::{Instant, sleep};

const PORT: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::new(10, 0, 0, 1)), 1);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
const PING_INTERVAL: Duration = Duration::from_secs(2);

/// A service with two methods. `Add` returns the request's number plus one, after a delay. `Count`
/// streams all numbers from the request's number on.
#[derive(Clone, Default)]
struct CountingService(Arc<Counts>);

#[derive(Default)]
struct Counts {
    begun: AtomicU64,
    done: AtomicU64,
    told: AtomicU64,
}

impl NamedService for CountingService {
    const NAME: &'static str = "holdfast.v1.Counting";
}

impl Service<(PathAndQuery, Request<BoxMessageStream>)> for CountingService {
    type Response = Response<BoxMessageStream>;
    type Error = Status;
    type Future = BoxFuture<Self::Response, Status>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Status>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, (path, request): (PathAndQuery, Request<BoxMessageStream>)) -> Self::Future {
        let counts = Arc::clone(&self.0);
        Box::pin(async move {
            counts.begun.fetch_add(1, Ordering::SeqCst);
            let first = request.into_inner().next().await.unwrap()?;
            let number = *first.downcast::<u64>().unwrap();
            if path.path().ends_with("/Add") {
                sleep(Duration::from_millis(100)).await;
                counts.done.fetch_add(1, Ordering::SeqCst);
                let answer: BoxMessage = Box::new(number + 1);
                return Ok(Response::new(stream::iter([Ok(answer)]).boxed()));
            }
            let numbers = stream::iter(number..).map(move |number| {
                counts.told.fetch_add(1, Ordering::SeqCst);
                Ok(Box::new(number) as BoxMessage)
            });
            Ok(Response::new(numbers.boxed()))
        })
    }
}

/// A server, a client's machine, and a channel between them.
struct Fixture {
    server: NodeHandle,
    client: NodeHandle,
    counts: Arc<Counts>,
    channel: Channel,
}

fn simulate<T: 'static, F: Future<Output = T> + 'static>(act: impl FnOnce(Fixture) -> F + 'static) -> T {
    Runtime::with_seed_and_config(1, madsim::Config::default()).block_on(async {
        let handle = Handle::current();
        let service = CountingService::default();
        let counts = Arc::clone(&service.0);
        let server = handle
            .create_node()
            .ip(PORT.ip())
            .init(move || {
                let router = Server::builder().add_service(service.clone());
                async move { router.serve(PORT).await.unwrap() }
            })
            .build();
        let client = handle.create_node().ip(Ipv4Addr::new(10, 0, 1, 1).into()).build();
        let endpoint = Endpoint::from_shared(format!("http://{PORT}")).unwrap();
        let channel = endpoint
            .connect_timeout(CONNECT_TIMEOUT)
            .http2_keep_alive_interval(PING_INTERVAL)
            .keep_alive_timeout(PING_INTERVAL)
            .connect_lazy();
        sleep(Duration::from_millis(1)).await;
        act(Fixture {
            server,
            client,
            counts,
            channel,
        })
        .await
    })
}

impl Fixture {
    /// Makes one call from the client's machine and measures how long it takes.
    async fn add(&self, number: u64) -> (Result<u64, Status>, Duration) {
        let mut calls = Grpc::new(self.channel.clone());
        let call = self.client.spawn(async move {
            let began = Instant::now();
            let path = PathAndQuery::from_static("/holdfast.v1.Counting/Add");
            let answer = calls.unary::<u64, u64, ()>(Request::new(number), path, ()).await;
            (answer.map(Response::into_inner), began.elapsed())
        });
        call.await.unwrap()
    }

    async fn count(&self) -> Result<Streaming<u64>, Status> {
        let mut calls = Grpc::new(self.channel.clone());
        let call = self.client.spawn(async move {
            let path = PathAndQuery::from_static("/holdfast.v1.Counting/Count");
            calls
                .server_streaming::<u64, u64, ()>(Request::new(1), path, ())
                .await
        });
        call.await.unwrap().map(Response::into_inner)
    }

    fn cut_requests(&self) {
        network::cut(self.client.id(), self.server.id());
    }

    fn restore_requests(&self) {
        network::restore_link(self.client.id(), self.server.id());
    }

    fn cut_responses(&self) {
        network::cut(self.server.id(), self.client.id());
    }

    fn completed_calls(&self) -> u64 {
        self.counts.done.load(Ordering::SeqCst)
    }
}

#[test]
fn a_call_is_answered() {
    simulate(async |scene: Fixture| {
        let (answer, took) = scene.add(1).await;
        assert_eq!(answer.unwrap(), 2);
        // The handler's 100 ms, one round trip to connect and one for the call.
        assert!(
            (Duration::from_millis(104)..Duration::from_millis(145)).contains(&took),
            "{took:?}"
        );
        assert_eq!(scene.add(2).await.0.unwrap(), 3);
    });
}

#[test]
fn a_cut_link_is_silent_or_refuses() {
    simulate(async |scene: Fixture| {
        scene.cut_requests();
        let (answer, took) = scene.add(1).await;
        assert_eq!(answer.unwrap_err().code(), Code::Unavailable);
        assert_eq!(took.as_secs(), CONNECT_TIMEOUT.as_secs());
        network::change_link_conditions(|conditions| conditions.silent = 0.0);
        let (answer, took) = scene.add(1).await;
        assert_eq!(answer.unwrap_err().code(), Code::Unavailable);
        assert!(took < CONNECT_TIMEOUT / 10, "{took:?}");
        assert_eq!(scene.counts.begun.load(Ordering::SeqCst), 0);
    });
}

#[test]
fn a_request_waits_in_a_cut_link_until_it_is_mended() {
    simulate(async |scene: Fixture| {
        scene.add(1).await.0.unwrap();
        scene.cut_requests();
        let (answer, ()) = tokio::join!(scene.add(2), async {
            sleep(Duration::from_millis(1_500)).await;
            assert_eq!(scene.completed_calls(), 1);
            scene.restore_requests();
        });
        assert_eq!(answer.0.unwrap(), 3);
    });
}

#[test]
fn an_answer_may_be_lost_after_the_request_was_carried_out() {
    simulate(async |scene: Fixture| {
        scene.add(1).await.0.unwrap();
        scene.cut_responses();
        let (answer, took) = scene.add(2).await;
        assert_eq!(answer.unwrap_err().code(), Code::Unavailable);
        assert_eq!(scene.completed_calls(), 2);
        // Pings are not answered either, so the connection is closed.
        assert!(took <= PING_INTERVAL * 3, "{took:?}");
    });
}

#[test]
fn a_killed_process_is_noticed_at_once_and_a_dark_machine_is_not() {
    let kill = |power_cut: bool| {
        simulate(async move |scene: Fixture| {
            scene.add(1).await.0.unwrap();
            let (answer, ()) = tokio::join!(scene.add(2), async {
                sleep(Duration::from_millis(50)).await;
                if power_cut {
                    network::power_off(scene.server.id());
                }
                Handle::current().kill(scene.server.id());
            });
            assert_eq!(answer.0.unwrap_err().code(), Code::Unavailable);
            answer.1
        })
    };
    assert!(kill(false) < Duration::from_millis(100));
    assert!(kill(true) > PING_INTERVAL);
}

#[test]
fn a_reset_breaks_what_is_under_way_and_no_more() {
    simulate(async |scene: Fixture| {
        let mut numbers = scene.count().await.unwrap();
        assert_eq!(numbers.message().await.unwrap(), Some(1));
        network::reset(scene.server.id());
        assert_eq!(numbers.message().await.unwrap_err().code(), Code::Unavailable);
        assert_eq!(scene.add(1).await.0.unwrap(), 2);
    });
}

#[test]
fn a_client_that_was_told_of_the_end_of_a_connection_opens_another() {
    simulate(async |scene: Fixture| {
        scene.add(1).await.0.unwrap();
        // The server's close is sent now, and takes an hour to arrive.
        let hour = Duration::from_secs(3600);
        network::change_link_conditions(|conditions| {
            (conditions.latency_min, conditions.latency_max) = (hour, hour)
        });
        Handle::current().restart(scene.server.id());
        sleep(Duration::from_millis(1)).await;
        let swift = Duration::from_millis(1);
        network::change_link_conditions(|conditions| {
            (conditions.latency_min, conditions.latency_max) = (swift, swift)
        });
        assert_eq!(scene.add(1).await.0.unwrap_err().code(), Code::Unavailable);
        assert_eq!(scene.add(1).await.0.unwrap(), 2);
    });
}

#[test]
fn a_handler_is_dropped_when_its_caller_has_gone() {
    simulate(async |scene: Fixture| {
        scene.add(1).await.0.unwrap();
        let gave_up = tokio::time::timeout(Duration::from_millis(90), async {
            let mut calls = Grpc::new(scene.channel.clone());
            let path = PathAndQuery::from_static("/holdfast.v1.Counting/Add");
            calls.unary::<u64, u64, ()>(Request::new(1), path, ()).await
        });
        assert!(gave_up.await.is_err());
        sleep(Duration::from_secs(1)).await;
        assert_eq!(scene.counts.begun.load(Ordering::SeqCst), 2);
        assert_eq!(scene.completed_calls(), 1);
    });
}

#[test]
fn a_slow_reader_holds_the_writer_up() {
    simulate(async |scene: Fixture| {
        let mut numbers = scene.count().await.unwrap();
        sleep(Duration::from_secs(1)).await;
        let ahead = scene.counts.told.load(Ordering::SeqCst);
        assert!(ahead < 100, "{ahead}");
        for number in 1..1_000 {
            assert_eq!(numbers.message().await.unwrap(), Some(number));
        }
    });
}

#[test]
fn requests_of_clients_may_arrive_twice() {
    simulate(async |scene: Fixture| {
        network::change_link_conditions(|conditions| conditions.duplicates = 1.0);
        assert_eq!(scene.add(1).await.0.unwrap(), 2);
        sleep(Duration::from_secs(5)).await;
        assert_eq!(scene.completed_calls(), 2);
    });
}

#[test]
fn a_connection_whose_opener_gave_up_ends() {
    simulate(async |scene: Fixture| {
        let tasks = || Handle::current().metrics().num_tasks();
        let idle = tasks();
        scene.cut_responses();
        // The server accepts the connection, but the client never learns of it.
        assert!(scene.add(1).await.0.is_err());
        network::restore_link(scene.server.id(), scene.client.id());
        sleep(Duration::from_secs(5)).await;
        assert_eq!(tasks(), idle);
    });
}

#[test]
fn a_caller_who_is_not_polled_while_the_connection_is_opened_keeps_nobody_waiting() {
    simulate(async |scene: Fixture| {
        let call = || {
            let mut calls = Grpc::new(scene.channel.clone());
            let path = PathAndQuery::from_static("/holdfast.v1.Counting/Add");
            async move { calls.unary::<u64, u64, ()>(Request::new(1), path, ()).await }
        };
        let mut idle = Box::pin(call());
        assert!(futures::poll!(&mut idle).is_pending());
        let other = tokio::time::timeout(Duration::from_secs(10), call()).await;
        assert_eq!(other.unwrap().unwrap().into_inner(), 2);
        assert_eq!(idle.await.unwrap().into_inner(), 2);
    });
}

#[test]
fn a_connection_that_a_dying_process_had_not_taken_up_ends_with_it() {
    simulate(async |scene: Fixture| {
        let (handle, server) = (Handle::current(), scene.server.id());
        handle.pause(server);
        network::freeze(server);
        let (answer, ()) = tokio::join!(scene.add(1), async {
            // By now the kernel has accepted the connection, and the request waits for the process.
            sleep(Duration::from_millis(500)).await;
            network::thaw(server);
            handle.resume(server);
            handle.kill(server);
        });
        assert_eq!(answer.0.unwrap_err().code(), Code::Unavailable);
        assert_eq!(scene.counts.begun.load(Ordering::SeqCst), 0);
        handle.restart(server);
        sleep(Duration::from_millis(100)).await;
        assert_eq!(scene.add(1).await.0.unwrap(), 2);
    });
}

#[test]
fn calls_share_the_bandwidth_of_each_direction() {
    simulate(async |scene: Fixture| {
        // Such a request and its answer have 10 bytes each, which take 80 ms at 1 kbit/s.
        let call = async || scene.add(1 << 60).await.1.as_millis();
        call().await;
        bandwidth::limit(scene.client.id(), scene.server.id(), NonZeroU64::new(1));
        let (one, other) = futures::join!(call(), call());
        assert!((180..210).contains(&one.min(other)), "{one} {other}");
        assert!((260..290).contains(&one.max(other)), "{one} {other}");
        bandwidth::set_default_bandwidth(NonZeroU64::new(1));
        assert!((260..290).contains(&call().await));
        bandwidth::set_default_bandwidth(None);
        bandwidth::limit(scene.client.id(), scene.server.id(), None);
        assert!(call().await < 130);
    });
}
