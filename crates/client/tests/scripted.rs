//! The client against servers that follow a script: which node gets each attempt, with which
//! request id, and how long a call may take.

mod batch;
mod exports;
mod imports;
mod lanes;
mod old_servers;
mod server;
mod voters;

use std::time::{Duration, Instant};

use holdfast_api::v1::account_service_client::AccountServiceClient;
use holdfast_client::{Backoff, CallOptions, Client, ClientConfig, ClientError, Outcome, new_request_id, v1};
use holdfast_wire::status::{Problem, Reason};
use tonic::{Code, Request, Status};

use self::server::{Behavior, ScriptedServer};

/// A client of these servers, which retries quickly. Each attempt has much time, because a busy
/// machine may pause the test, and another attempt would change what the servers see.
fn client(addresses: &[&str]) -> Client {
    client_with_attempts_of(Duration::from_secs(20), addresses)
}

/// Like [`client`], but it gives up an attempt after `attempt_timeout`.
fn client_with_attempts_of(attempt_timeout: Duration, addresses: &[&str]) -> Client {
    Client::connect(ClientConfig {
        endpoints: addresses.iter().map(|address| (*address).to_owned()).collect(),
        admin_endpoints: Vec::new(),
        caller: "tests".to_owned(),
        deadline: Duration::from_secs(20),
        attempt_timeout,
        backoff: Backoff {
            base_ms: 1,
            wait_ms_max: 10,
        },
        ..ClientConfig::default()
    })
    .unwrap()
}

fn fail_unknown_outcome() -> Behavior {
    Behavior::Fail(
        Problem::outcome_unknown()
            .retry_after(Duration::from_millis(1))
            .to_status(),
    )
}

fn fail_with(reason: Reason) -> Behavior {
    Behavior::Fail(Problem::new(reason, "scripted").to_status())
}

#[tokio::test]
async fn every_attempt_of_a_mutation_has_the_same_request_id() {
    let broken = Behavior::Fail(Status::unavailable("connection reset"));
    let server = ScriptedServer::start([fail_unknown_outcome(), broken, fail_unknown_outcome()]).await;
    let client = client(&[&server.address]);
    client
        .create_account(v1::CreateAccountRequest::default(), &CallOptions::default())
        .await
        .unwrap();
    let seen = server.seen.lock().unwrap().clone();
    assert_eq!(seen.len(), 4);
    assert!(
        seen.iter().all(|call| *call == seen[0]),
        "the request id, caller and trace must not change: {seen:?}"
    );
    assert!(
        holdfast_types::RequestId::parse(&seen[0].request_id).is_ok(),
        "{}",
        seen[0].request_id
    );
    assert_eq!((seen[0].caller.as_str(), seen[0].has_timeout), ("tests", true));
    assert!(seen[0].traceparent.starts_with("00-"));
    assert_eq!(seen[0].tracestate, "holdfast=undecided");
}

#[tokio::test]
async fn a_program_that_traces_its_calls_decides_which_are_exported() {
    let server = ScriptedServer::start([]).await;
    let options = CallOptions {
        traceparent: Some("00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-00".into()),
        ..CallOptions::default()
    };
    client(&[&server.address])
        .create_account(v1::CreateAccountRequest::default(), &options)
        .await
        .unwrap();
    let seen = server.seen.lock().unwrap()[0].clone();
    assert_eq!(Some(seen.traceparent), options.traceparent);
    assert_eq!(seen.tracestate, "");
}

#[tokio::test]
async fn the_callers_own_request_id_is_kept() {
    let server = ScriptedServer::start([]).await;
    let client = client(&[&server.address]);
    let id = new_request_id();
    let options = CallOptions {
        request_id: Some(id),
        ..CallOptions::default()
    };
    client
        .create_account(v1::CreateAccountRequest::default(), &options)
        .await
        .unwrap();
    let message = v1::CreateAccountRequest {
        request_id: "in the message".into(),
        ..Default::default()
    };
    client.create_account(message, &options).await.unwrap();
    let seen = server.seen.lock().unwrap().clone();
    assert_eq!(seen[0].request_id, id.to_string());
    assert_eq!(
        seen[1].request_id, "in the message",
        "the id in the message has precedence over the one in the options"
    );
}

#[tokio::test]
async fn conclusive_errors_are_not_retried() {
    for (reason, code) in [
        (Reason::IdentifierUnavailable, Code::AlreadyExists),
        (Reason::EtagMismatch, Code::Aborted),
        (Reason::InvalidField, Code::InvalidArgument),
        (Reason::DiskFull, Code::ResourceExhausted),
    ] {
        let server = ScriptedServer::start([fail_with(reason)]).await;
        let client = client(&[&server.address]);
        let error = client
            .create_account(v1::CreateAccountRequest::default(), &CallOptions::default())
            .await
            .unwrap_err();
        assert_eq!(
            (error.code, error.outcome, server.calls()),
            (code, Outcome::NotApplied, 1),
            "{error:?}"
        );
        assert!(error.request_id.is_some());
    }
}

/// The server has no RealmService, like a client port that was configured as an admin port. The
/// error must name the address.
#[tokio::test]
async fn a_wrong_port_is_named() {
    let server = ScriptedServer::start([]).await;
    let client = Client::connect(ClientConfig {
        admin_endpoints: vec![server.address.clone()],
        ..ClientConfig::default()
    });
    let request = v1::GetRealmRequest::default();
    let error = client.unwrap().get_realm(request, &CallOptions::default()).await;
    let error = error.unwrap_err();
    assert_eq!(error.code, Code::Unimplemented);
    let said = error.to_string();
    let why = said.strip_prefix(&format!("{}: ", server.address));
    assert!(why.is_some_and(|why| !why.is_empty()), "{said}");
}

#[tokio::test]
async fn a_call_ends_by_its_deadline_with_an_unknown_outcome() {
    let server = ScriptedServer::start(vec![Behavior::Freeze; 100]).await;
    let client = client_with_attempts_of(Duration::from_millis(300), &[&server.address]);
    let began = Instant::now();
    let options = CallOptions::deadline(Duration::from_secs(2));
    let error = client
        .create_account(v1::CreateAccountRequest::default(), &options)
        .await
        .unwrap_err();
    let took = began.elapsed();
    assert!(
        took >= Duration::from_millis(1_900) && took < Duration::from_secs(10),
        "{took:?}"
    );
    assert_eq!(error.outcome, Outcome::Unknown, "{error:?}");
    assert!(
        server.calls() >= 2,
        "the client must give up a frozen attempt before the deadline"
    );

    // A read never changes anything, even if it fails.
    let options = CallOptions::deadline(Duration::from_millis(400));
    let error = client
        .get_account(v1::GetAccountRequest::default(), &options)
        .await
        .unwrap_err();
    assert_eq!(error.outcome, Outcome::NotApplied);
}

/// tonic ends a call with CANCELLED when its own deadline passes. The client must report
/// DEADLINE_EXCEEDED instead.
#[tokio::test]
async fn a_deadline_of_the_transport_is_reported_as_such() {
    let server = ScriptedServer::start([Behavior::Freeze]).await;
    let channel = tonic::transport::Endpoint::from_shared(format!("http://{}", server.address))
        .unwrap()
        .connect()
        .await
        .unwrap();
    let mut request = Request::new(v1::CreateAccountRequest::default());
    request.set_timeout(Duration::from_millis(100));
    let status = AccountServiceClient::new(channel)
        .create_account(request)
        .await
        .unwrap_err();
    let error = ClientError::from_status(&status);
    assert_eq!(
        (error.code, error.outcome),
        (Code::DeadlineExceeded, Outcome::Unknown),
        "{status:?}"
    );
    assert!(
        error.message.contains("deadline") && error.is_retryable(),
        "{error}"
    );
}

#[tokio::test]
async fn a_call_that_reached_no_node_had_no_effect() {
    let client = client(&["127.0.0.1:1", "127.0.0.1:2"]);
    // A deadline could pass during the last attempt, whose outcome would then be unknown.
    let options = CallOptions {
        attempts_max: Some(3),
        ..CallOptions::default()
    };
    let error = client
        .create_account(v1::CreateAccountRequest::default(), &options)
        .await
        .unwrap_err();
    assert_eq!(
        (error.code, error.outcome),
        (Code::Unavailable, Outcome::NotApplied),
        "{error:?}"
    );
    assert!(
        error.attempts == 3 && error.message.contains("refused"),
        "{error:?}"
    );
}

#[tokio::test]
async fn an_unknown_attempt_keeps_the_outcome_unknown() {
    // The first attempt may have taken effect. The second certainly did not, but that says nothing
    // about the first.
    let mut script = vec![fail_unknown_outcome()];
    script.extend(vec![fail_with(Reason::NoLeader); 100]);
    let server = ScriptedServer::start(script).await;
    let options = CallOptions {
        attempts_max: Some(3),
        ..CallOptions::default()
    };
    let error = client(&[&server.address])
        .create_account(v1::CreateAccountRequest::default(), &options)
        .await
        .unwrap_err();
    assert_eq!(
        (error.reason.as_str(), error.outcome),
        ("NO_LEADER", Outcome::Unknown)
    );

    // This refusal is conclusive, because the service has looked up the request id.
    let server = ScriptedServer::start([fail_unknown_outcome(), fail_with(Reason::AccountExists)]).await;
    let error = client(&[&server.address])
        .create_account(v1::CreateAccountRequest::default(), &options)
        .await
        .unwrap_err();
    assert_eq!(
        (error.reason.as_str(), error.outcome),
        ("ACCOUNT_EXISTS", Outcome::NotApplied)
    );

    // If the caller provides the request id, an earlier call may have taken effect, for example
    // before a restart of the program.
    let server = ScriptedServer::start(vec![fail_with(Reason::NoLeader); 2]).await;
    let again = CallOptions {
        request_id: Some(holdfast_client::new_request_id()),
        attempts_max: Some(1),
        ..options.clone()
    };
    let error = client(&[&server.address])
        .create_account(v1::CreateAccountRequest::default(), &again)
        .await
        .unwrap_err();
    assert_eq!((error.outcome, error.had_no_effect()), (Outcome::Unknown, true));

    // These refusals are not conclusive: the service has not looked up the request id, or its
    // record may have expired.
    for reason in [
        Reason::RequestIdExpired,
        Reason::RequestIdFromFuture,
        Reason::Contention,
    ] {
        let server = ScriptedServer::start([fail_unknown_outcome(), fail_with(reason)]).await;
        let options = CallOptions {
            attempts_max: Some(2),
            ..options.clone()
        };
        let error = client(&[&server.address])
            .create_account(v1::CreateAccountRequest::default(), &options)
            .await
            .unwrap_err();
        assert_eq!(
            (server.calls(), error.outcome),
            (2, Outcome::Unknown),
            "{reason:?}"
        );
    }
}

#[tokio::test]
async fn a_dead_or_frozen_node_is_avoided() {
    let alive = ScriptedServer::start([]).await;
    let frozen = ScriptedServer::start(vec![Behavior::Freeze; 100]).await;
    for other in ["127.0.0.1:1", &frozen.address] {
        let client = client_with_attempts_of(Duration::from_secs(1), &[other, &alive.address]);
        for _ in 0..4 {
            client
                .get_account(v1::GetAccountRequest::default(), &CallOptions::default())
                .await
                .unwrap();
        }
    }
    assert!(
        frozen.calls() <= 1,
        "a node that was found frozen must not be tried first again"
    );
}

#[tokio::test]
async fn the_client_follows_a_hint_to_the_leader() {
    let leader = ScriptedServer::start([]).await;
    let follower = ScriptedServer::start([Behavior::NameLeader(leader.address.clone())]).await;
    let client_of_follower = client(&[&follower.address]);
    let options = CallOptions::default();
    let get = || client_of_follower.get_account(v1::GetAccountRequest::default(), &options);
    // The address is used once it has answered a probe.
    let began = Instant::now();
    while leader.calls() == 0 && began.elapsed() < Duration::from_secs(10) {
        get().await.unwrap();
    }
    let before = follower.calls();
    get().await.unwrap();
    assert_eq!(
        (follower.calls(), leader.calls()),
        (before, 2),
        "the client learns the leader from an answer"
    );

    let pause = Duration::from_secs(10);
    let redirect = Problem::new(Reason::NoLeader, "ask the leader")
        .fact("leader", &leader.address)
        .retry_after(pause);
    let follower = ScriptedServer::start([Behavior::Fail(redirect.to_status())]).await;
    let began = Instant::now();
    client(&[&follower.address])
        .create_account(v1::CreateAccountRequest::default(), &CallOptions::default())
        .await
        .unwrap();
    assert_eq!(
        (follower.calls(), leader.calls()),
        (1, 3),
        "the client learns the leader from an error"
    );
    assert!(
        began.elapsed() < pause,
        "a redirect must be followed without a pause"
    );
}

#[tokio::test]
async fn an_overloaded_node_is_retried_after_the_requested_delay() {
    let refused = Problem::new(Reason::Overloaded, "too much").retry_after(Duration::from_millis(150));
    let server = ScriptedServer::start([Behavior::Fail(refused.to_status())]).await;
    let began = Instant::now();
    client(&[&server.address])
        .get_account(v1::GetAccountRequest::default(), &CallOptions::default())
        .await
        .unwrap();
    assert!(
        began.elapsed() >= Duration::from_millis(150),
        "the client must wait as long as RetryInfo says"
    );
}
