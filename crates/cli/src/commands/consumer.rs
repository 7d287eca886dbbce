//! `holdfast consumer …`

use clap::{Args, Subcommand};
use holdfast_client::v1;
use holdfast_formats::json::time_text;
use serde_json::{Value, json};

use crate::terminal::args::{AuditArgs, Freshness, Global, consistency_token_text};
use crate::terminal::exit::{Exit, Failure};
use crate::terminal::output;

/// Manage the change feed consumers that erasure receipts track.
#[derive(Debug, Subcommand)]
pub(crate) enum Consumer {
    /// List the registered consumers, and how far each has acknowledged the changes.
    List(Freshness),
    Register(Register),
    Remove(Remove),
}

/// Register a consumer before it runs, so that erasure receipts list it as pending.
///
/// `holdfast watch --acknowledge` registers its consumer automatically.
#[derive(Debug, Args)]
pub(crate) struct Register {
    /// Name of the consumer: lower-case letters, digits, _ and -.
    name: String,
}

/// Remove a consumer whose copy of the data is deleted, so that erasure receipts no longer list it.
///
/// If it still runs, it registers again.
#[derive(Debug, Args)]
pub(crate) struct Remove {
    /// Name of the consumer.
    name: String,
    #[command(flatten)]
    why: AuditArgs,
}

/// Runs the command.
pub(crate) async fn run(command: &Consumer, global: &Global) -> Result<(), Failure> {
    let (client, parent) = (global.client()?, global.realm_name());
    match command {
        Consumer::List(freshness) => {
            let consistency = freshness.consistency()?;
            let request = v1::ListConsumersRequest { parent, consistency };
            let list = client.list_consumers(request, &global.call_options()).await?;
            let document = json!({
                "consumers": list.consumers.iter().map(to_json).collect::<Value>(),
                "consistency_token": consistency_token_text(&list.consistency_token),
            });
            output::print_result(global.output, &document, || consumers_table(&list.consumers))
        }
        Consumer::Register(Register { name }) => {
            let request = v1::AcknowledgeChangesRequest {
                parent,
                consumer: name.clone(),
                cursor: Default::default(),
            };
            let response = client
                .acknowledge_changes(request, &global.call_options())
                .await?;
            let consumer = response.consumer.unwrap_or_default();
            let token = consistency_token_text(&response.consistency_token);
            let document = json!({ "consumer": to_json(&consumer), "consistency_token": token });
            output::print_result(global.output, &document, || consumers_table(&[consumer]))
        }
        Consumer::Remove(Remove { name, why }) => {
            let request = v1::DeleteConsumerRequest {
                parent,
                consumer: name.clone(),
                context: why.request_context(),
            };
            let response = client.delete_consumer(request, &global.call_options()).await?;
            if !response.existed {
                return Err(Failure::new(
                    Exit::NotFound,
                    format!("the realm has no consumer {name}"),
                ));
            }
            let token = consistency_token_text(&response.consistency_token);
            let document = json!({ "removed": name, "consistency_token": token });
            output::print_result(global.output, &document, || {
                format!("removed the consumer {name}")
            })
        }
    }
}

fn to_json(consumer: &v1::Consumer) -> Value {
    json!({
        "id": consumer.id,
        "create_time": consumer.create_time.map(time_text),
        "acknowledged_time": consumer.acknowledged_time.map(time_text),
        "caller": consumer.caller,
    })
}

fn consumers_table(consumers: &[v1::Consumer]) -> String {
    if consumers.is_empty() {
        return "the realm has no registered consumers".to_owned();
    }
    let row = |consumer: &v1::Consumer| {
        vec![
            consumer.id.clone(),
            consumer.create_time.map(time_text).unwrap_or_default(),
            consumer
                .acknowledged_time
                .map_or("nothing yet".to_owned(), time_text),
            consumer.caller.clone(),
        ]
    };
    let head = ["NAME", "REGISTERED", "HAS STORED UP TO", "CALLER"];
    output::format_table(&head, consumers.iter().map(row).collect())
}
