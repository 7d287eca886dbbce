//! An acknowledgement of NATS counts only if the change is stored, and a refusal is not waited out.

use async_nats::jetstream::stream::{Config, Stream};
use holdfast_tests::cluster::Cluster;
use holdfast_tests::servers::Server;
use holdfast_tests::{cli, eventually, skip};
use serde_json::Value;

use super::{Follower, create};

/// Waits until the stream has this many messages.
async fn filled(stream: &Stream, messages: u64) {
    eventually(&format!("the stream has {messages} messages"), async || {
        stream.get_info().await.unwrap().state.messages == messages
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_change_counts_as_published_only_if_the_stream_has_it() {
    let server = match Server::nats() {
        Ok(server) => server,
        Err(why) => return skip("a_change_counts_as_published_only_if_the_stream_has_it", &why),
    };
    let client = async_nats::connect(format!("nats://{}", server.address));
    let context = async_nats::jetstream::new(Box::pin(client).await.unwrap());
    let mut config = Config {
        name: "acc".into(),
        subjects: vec!["acc.>".into()],
        max_message_size: 2_000,
        ..Config::default()
    };
    let stream = context.create_stream(config.clone()).await.unwrap();
    let cluster = Cluster::single().await;
    create(&cluster, "ada").await;
    let url = |subject: &str| format!("nats://{}/acc.{subject}", server.address);
    let publish = async |subject: &str, options: &[&str], messages| {
        let _running = Follower::start(&cluster, &[&["watch", "--to", &url(subject)], options].concat());
        filled(&stream, messages).await;
    };

    // The server would take each of these for a duplicate of an earlier one.
    publish("all", &["--since", "1h"], 1).await;
    publish("created", &["--since", "1h"], 2).await;
    publish("all", &["--snapshot"], 3).await;
    publish("all", &["--snapshot"], 4).await;
    stream.purge().await.unwrap();
    publish("all", &["--since", "1h"], 1).await;

    // A duplicate of a message that is still there is not stored again.
    publish("other", &["--since", "1h"], 2).await;
    let note = format!("note={}", "x".repeat(3_000));
    let large = ["account", "create", "--id", "large", "--attribute", &note];
    let created = cli::run(&cluster, &large).await;
    assert_eq!(created.code, Some(0), "{}", created.stderr);
    publish("other", &["--since", "1h"], 3).await;
    let last = async |subject: &str| {
        let message = stream.get_last_raw_message_by_subject(subject).await.unwrap();
        serde_json::from_slice::<Value>(&message.payload).unwrap()
    };
    assert_eq!(last("acc.other").await["subject"], "large");

    // A change whose account is too large is published without it.
    publish("whole", &["--since", "1h", "--accounts"], 5).await;
    let event = last("acc.whole").await;
    assert_eq!(event["data"]["account_omitted"], true, "{event}");
    assert!(
        event["source"]
            .as_str()
            .unwrap()
            .ends_with(&cluster.cluster_id.to_string())
    );

    for (bytes_max, is_sealed, words) in [(100, false, "too large"), (2_000, true, "refuses changes")] {
        (config.max_message_size, config.sealed) = (bytes_max, is_sealed);
        context.update_stream(config.clone()).await.unwrap();
        let refused = cli::run(&cluster, &["watch", "--to", &url("all"), "--snapshot"]).await;
        assert_eq!(refused.code, Some(2), "{}", refused.stderr);
        assert!(refused.stderr.contains(words), "{}", refused.stderr);
    }
}
