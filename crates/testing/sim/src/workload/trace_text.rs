//! Short descriptions of operations for the trace.

use crate::history::{Consistency, Input, Outcome, Output};

/// Describes a request.
pub(super) fn describe_input(input: &Input) -> String {
    match input {
        Input::Create {
            account,
            fingerprint,
            identifiers,
        } => {
            format!(
                "create={account} name={fingerprint} with={}",
                identifiers.join(",")
            )
        }
        Input::Update {
            account,
            if_etag,
            fingerprint,
        } => {
            format!("update={account} name={fingerprint}{}", describe_etag(*if_etag))
        }
        Input::ChangeIdentifiers {
            account,
            if_etag,
            add,
            remove,
        } => {
            let (add, remove) = (add.join(","), remove.join(","));
            format!(
                "change={account} add={add} remove={remove}{}",
                describe_etag(*if_etag)
            )
        }
        Input::Lose { account, identifier } => format!("lose={account} identifier={identifier}"),
        Input::Vanish { account } => format!("vanish={account}"),
        Input::Touch { account, kind } => format!("touch={account} kind={kind:?}"),
        Input::Delete { account, if_etag } => format!("delete={account}{}", describe_etag(*if_etag)),
        Input::Undelete { account, if_etag } => format!("undelete={account}{}", describe_etag(*if_etag)),
        Input::Lifecycle {
            account,
            change,
            if_etag,
        } => format!("lifecycle={account} change={change:?}{}", describe_etag(*if_etag)),
        Input::ImportItem {
            import,
            index,
            account,
            fingerprint,
            pending,
            ..
        } => {
            let pending = if *pending { " pending" } else { "" };
            format!("import={import}/{index} account={account} name={fingerprint}{pending}")
        }
        Input::Get { account, consistency } => format!("get={account}{}", describe_freshness(*consistency)),
        Input::BatchGet {
            accounts,
            consistency,
        } => {
            format!("batch={}{}", accounts.join(","), describe_freshness(*consistency))
        }
        Input::Lookup {
            identifier,
            consistency,
        } => format!("lookup={identifier}{}", describe_freshness(*consistency)),
        Input::List {
            scan,
            page,
            consistency,
        } => format!("list={scan}/{page}{}", describe_freshness(*consistency)),
        Input::Export { consistency } => format!("export{}", describe_freshness(*consistency)),
    }
}

/// Describes an outcome.
pub(super) fn describe_outcome(outcome: &Outcome) -> String {
    match outcome {
        Outcome::Ok { output, position } => {
            let at = position.map(|at| format!(" at={at}")).unwrap_or_default();
            format!("ok {}{at}", self::describe_output(output))
        }
        Outcome::DefinitelyNot(reason) => format!("no {reason:?}"),
        Outcome::Unknown => "unknown".into(),
    }
}

fn describe_output(output: &Output) -> String {
    match output {
        Output::Changed { revision, .. } | Output::Touched { revision } => format!("revision={revision}"),
        Output::Imported { action, revision } => format!("{action:?} revision={revision}"),
        Output::Account(view) => {
            format!("{}@{} name={}", view.account, view.revision, view.fingerprint)
        }
        Output::NotFound => "not_found".into(),
        Output::Purged => "purged".into(),
        Output::Batch {
            accounts, not_found, ..
        } => format!("found={} missing={}", accounts.len(), not_found.len()),
        Output::Page { accounts, last } => format!("page={} last={last}", accounts.len()),
    }
}

fn describe_etag(revision: Option<u64>) -> String {
    revision
        .map(|revision| format!(" etag={revision}"))
        .unwrap_or_default()
}

fn describe_freshness(consistency: Consistency) -> String {
    match consistency {
        Consistency::Linearizable => String::new(),
        Consistency::Stale { max_ms: None } => " stale".into(),
        Consistency::Stale { max_ms: Some(bound) } => format!(" stale={bound}"),
        Consistency::AtLeast { operation, position } => format!(" after={operation}:{position}"),
    }
}
