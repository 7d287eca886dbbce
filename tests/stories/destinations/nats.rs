//! An acknowledgement of NATS counts only if the change is stored, and a refusal is not waited out.

use async_nats::jetstream::consumer::pull;
use async_nats::jetstream::stream::{Config, Stream};
use futures::StreamExt;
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

pub(super) async fn run(cluster: &Cluster, line: &str) {
    let output = cli::run(cluster, &line.split(' ').collect::<Vec<_>>()).await;
    assert_eq!(output.code, Some(0), "{line}: {}", output.stderr);
}

/// Makes 13 changes. Afterwards `*` and `ada.2` are part of `ada`, but `bob` and `eve` are not.
async fn merged_accounts(cluster: &Cluster) {
    // A dot and a star have a meaning in subjects.
    for id in ["bob", "ada", "ada.2", "*", "eve"] {
        create(cluster, id).await;
    }
    // A survivor can be merged only once its own merges are final.
    run(cluster, "realm update --deletion-grace 0s").await;
    run(cluster, "account merge ada.2 * --reason test").await;
    run(cluster, "realm update --deletion-grace 30d").await;
    let merge = ["account", "merge", "ada", "ada.2", "--reason", "test"];
    eventually("the first merge is final", async || {
        cli::run(cluster, &merge).await.code == Some(0)
    })
    .await;
    for change in ["merge ada eve", "unmerge eve"] {
        run(cluster, &format!("account {change} --reason test")).await;
    }
}

/// The account and kind of each message that the stream still has.
pub(super) async fn left(stream: &Stream) -> Vec<String> {
    let mut left = Vec::new();
    for sequence in 1..=stream.get_info().await.unwrap().state.last_sequence {
        if let Ok(message) = stream.get_raw_message(sequence).await {
            let event: Value = serde_json::from_slice(&message.payload).unwrap();
            left.push(format!("{} {}", event["subject"], event["data"]["kind"]).replace('"', ""));
        }
    }
    left.sort();
    left
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_purge_deletes_the_earlier_messages_of_the_person_and_no_others() {
    let server = match Server::nats() {
        Ok(server) => server,
        Err(why) => {
            return skip(
                "a_purge_deletes_the_earlier_messages_of_the_person_and_no_others",
                &why,
            );
        }
    };
    let client = async_nats::connect(format!("nats://{}", server.address));
    let context = async_nats::jetstream::new(Box::pin(client).await.unwrap());
    let cluster = Cluster::single().await;
    merged_accounts(&cluster).await;
    let url = format!("nats://{}/acc?erase=true", server.address);
    let line = ["watch", "--to", &url, "--accounts", "--since", "1h"];
    let follower = Follower::start(&cluster, &line);
    eventually("the stream exists", async || {
        context.get_stream("acc").await.is_ok()
    })
    .await;
    let stream = context.get_stream("acc").await.unwrap();
    filled(&stream, 13).await;
    let behind = stream.create_consumer(pull::Config::default()).await.unwrap();

    run(&cluster, "account purge ada --reason test").await;
    filled(&stream, 7).await;
    let others = ["bob CREATED", "eve CREATED", "eve MERGED", "eve MERGE_UNDONE"];
    assert_eq!(
        left(&stream).await,
        [&["* MERGED", "ada PURGED", "ada.2 MERGED"][..], &others].concat()
    );
    let messages = behind.fetch().max_messages(20).messages().await.unwrap();
    assert_eq!(
        messages.count().await,
        7,
        "a consumer that is behind misses no other message"
    );

    // A snapshot makes up for a purge that the stream has missed.
    drop(follower);
    run(&cluster, "account purge bob --reason test").await;
    let follower = Follower::start(&cluster, &["watch", "--to", &url, "--accounts", "--snapshot"]);
    eventually("only the snapshot of bob is left", async || {
        let left = left(&stream).await;
        left.iter()
            .filter(|one| one.starts_with("bob"))
            .eq(["bob SNAPSHOT"])
    })
    .await;
    drop(follower);
    deletions_may_be_refused(&cluster, &context, &url.replace("/acc", "/kept")).await;
}

/// The cluster has a purge, and the URL has `erase=true` and the subject `kept`.
async fn deletions_may_be_refused(cluster: &Cluster, context: &async_nats::jetstream::Context, url: &str) {
    let refusing = Config {
        name: "kept".into(),
        subjects: vec!["kept.>".into()],
        deny_delete: true,
        ..Config::default()
    };
    context.create_stream(refusing).await.unwrap();
    for (option, words) in [
        (["--since", "1h"], "deny_delete"),
        (["--kind", "purged"], "omit --kind"),
    ] {
        let refused = cli::run(cluster, &[&["watch", "--to", url], &option[..]].concat()).await;
        assert_eq!(refused.code, Some(2), "{}", refused.stderr);
        assert!(refused.stderr.contains(words), "{}", refused.stderr);
    }
}
