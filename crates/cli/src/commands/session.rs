//! `holdfast session …`

use std::io::{BufRead, Read};

use clap::{Args, Subcommand};
use holdfast_client::{CallOptions, Client, Sessions, v1};
use holdfast_formats::json::ItemJson;
use serde_json::{Value, json};

use super::item::value_text;
use crate::commands::reach::SessionOwner;
use crate::terminal::args::{ChangeArgs, Global};
use crate::terminal::exit::{Exit, Failure};
use crate::terminal::output::{self, Format};

/// The most bytes that are read as a token. The libraries' tokens have at most 108 characters.
const TOKEN_BYTES_MAX: u64 = 4_096;

/// List, check, rotate and end the sessions of accounts.
#[derive(Debug, Subcommand)]
pub(crate) enum Session {
    /// List the sessions of an account, oldest first.
    List(AccountArgs),
    /// End one session of an account. Fails if it has none with this ID.
    End(SessionArgs),
    /// End all other sessions of an account, in all collections. Fails and ends nothing if the
    /// account has no session with this ID.
    EndOthers(SessionArgs),
    /// Show the session of the token on standard input. Fails if there is no such session.
    Check {
        /// A collection that is declared with --sessions.
        collection: String,
        /// Count this as a use of the session, which restarts its idle timeout.
        #[arg(long)]
        slide: bool,
    },
    /// Replace the token on standard input, and print the new one. The old one is then invalid,
    /// and rotating it again after ten seconds ends the session.
    Rotate {
        /// A collection that is declared with --sessions.
        collection: String,
    },
}

/// The sessions of one account.
#[derive(Debug, Args)]
pub(crate) struct AccountArgs {
    /// ID of the account.
    account: String,
    /// A collection that is declared with --sessions.
    collection: String,
}

/// One session.
#[derive(Debug, Args)]
pub(crate) struct SessionArgs {
    #[command(flatten)]
    of: AccountArgs,
    /// The session's ID, as `session list` shows it.
    id: String,
    #[command(flatten)]
    change: ChangeArgs,
}

/// Runs the command.
pub(crate) async fn run(command: &Session, global: &Global) -> Result<(), Failure> {
    let (client, call) = (global.client()?, global.call_options());
    let sessions = |collection: &str| client.sessions(global.realm_name(), collection, call.clone());
    let no_session = || Failure::new(Exit::NotFound, "this token has no session");
    match command {
        Session::List(of) => print_sessions(global, sessions(&of.collection).list(&of.account).await?),
        Session::End(one) => one.end_by_id(global, &client, &call).await,
        Session::EndOthers(one) => {
            one.end_other_sessions(global, &client, &sessions(&one.of.collection))
                .await
        }
        Session::Check { collection, slide } => {
            let sessions = if *slide {
                sessions(collection).sliding()
            } else {
                sessions(collection)
            };
            let found = sessions.check(&read_token()?, &[]).await?;
            let (document, row) = render_session(found.and_then(|found| found.item).ok_or_else(no_session)?);
            let account = document["account_id"].as_str().unwrap_or_default().to_owned();
            let names = ["id", "started", "last use", "expires", "value"];
            let fields: Vec<_> = [("account", account)]
                .into_iter()
                .chain(names.into_iter().zip(row))
                .collect();
            output::print_result(global.output, &document, || output::format_fields(&fields))
        }
        Session::Rotate { collection } => {
            let refreshed = sessions(collection).refresh(&read_token()?, &[]).await?;
            let (new, _) = refreshed.ok_or_else(no_session)?;
            output::print_result(global.output, &json!({ "token": new.as_str() }), || {
                new.as_str().to_owned()
            })
        }
    }
}

/// Reads a session token from standard input, because arguments are visible to other users of the
/// machine.
fn read_token() -> Result<String, Failure> {
    let mut line = String::new();
    let read = holdfast_text::Reader::new(std::io::stdin(), None)
        .and_then(|text| text.take(TOKEN_BYTES_MAX).read_line(&mut line));
    read.map_err(|error| Failure::io("standard input", &error))?;
    match line.trim() {
        "" => Err(Failure::usage("standard input has no token")),
        token => Ok(token.to_owned()),
    }
}

fn print_sessions(global: &Global, sessions: Vec<v1::Item>) -> Result<(), Failure> {
    let (documents, rows): (Vec<_>, Vec<_>) = sessions.into_iter().map(render_session).unzip();
    match global.output {
        Format::Json => documents
            .iter()
            .try_for_each(|one| output::print_line(&one.to_string())),
        Format::Human if rows.is_empty() => output::print_line("the account has no sessions"),
        Format::Human => output::print_line(&output::format_table(
            &["ID", "STARTED", "LAST USE", "EXPIRES", "VALUE"],
            rows,
        )),
    }
}

/// A session as JSON and as a table row. Neither includes the session's key.
fn render_session(mut item: v1::Item) -> (Value, Vec<String>) {
    let session = item.session.take().unwrap_or_default();
    let (item, start) = (
        ItemJson::from(item),
        session.start_time.map(holdfast_formats::json::time_text),
    );
    let mut document = json!({
        "id": session.id,
        "account_id": item.account_id,
        "start_time": start,
        "last_use_time": item.update_time,
        "expire_time": item.expire_time,
    });
    match (&item.json, &item.data) {
        (Some(text), _) => document["json"] = text.as_str().into(),
        (None, data) => document["data"] = data.as_deref().into(),
    }
    let value = value_text(&item);
    let times = [start, item.update_time, item.expire_time].map(Option::unwrap_or_default);
    (document, [&[session.id][..], &times, &[value]].concat())
}

impl SessionArgs {
    async fn end_by_id(&self, global: &Global, client: &Client, call: &CallOptions) -> Result<(), Failure> {
        let request = v1::EndSessionRequest {
            parent: format!(
                "{}/collections/{}",
                global.account_name(&self.of.account),
                self.of.collection
            ),
            session_id: self.id.clone(),
            request_id: self.change.request_id(),
            context: self.change.why.request_context(),
        };
        if !client.end_session(request, call).await?.ended {
            return Err(self.not_found_error());
        }
        output::print_result(global.output, &json!({ "id": self.id, "ended": true }), || {
            format!("the session {} has ended", self.id)
        })
    }

    async fn end_other_sessions(
        &self,
        global: &Global,
        client: &Client,
        sessions: &Sessions,
    ) -> Result<(), Failure> {
        let mut all = sessions.list(&self.of.account).await?.into_iter();
        let kept = all.find(|item| item.session.as_ref().is_some_and(|session| session.id == self.id));
        let kept = ItemJson::from(kept.ok_or_else(|| self.not_found_error())?);
        let request = v1::EndSessionsRequest {
            name: global.account_name(&self.of.account),
            request_id: self.change.request_id(),
            context: self.change.why.request_context(),
            kept_session: Some(v1::KeptSession {
                collection: self.of.collection.clone(),
                key: kept.key,
                required: false,
            }),
        };
        let name = request.name.clone();
        let response = client.end_sessions(request, &global.call_options()).await?;
        let (collections, text) = SessionOwner::Account(&name).end_sessions_report(response.reach)?;
        output::print_result(
            global.output,
            &json!({ "kept": self.id, "collections": collections }),
            || format!("the session {} stays; apart from it, {text}", self.id),
        )
    }

    fn not_found_error(&self) -> Failure {
        let AccountArgs { account, collection } = &self.of;
        Failure::new(
            Exit::NotFound,
            "the account has no session with this ID, so nothing has ended",
        )
        .hint(format!(
            "`holdfast session list {account} {collection}` shows the IDs"
        ))
    }
}
