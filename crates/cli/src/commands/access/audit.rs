//! `holdfast access audit`

use clap::{Args, ValueEnum};
use holdfast_client::{ClientError, v1};
use holdfast_formats::json::time_text;
use holdfast_types::counted;
use prost_types::Timestamp;
use serde_json::{Value, json};

use crate::terminal::args::{Freshness, Global, not_empty, parse_time_or_age};
use crate::terminal::exit::Failure;
use crate::terminal::output::{self, Format};

/// Show the audit log: who changed the cluster, held, purged, exported or read accounts, or was
/// refused.
///
/// The newest records come first. `holdfast account history` shows the changes of an account.
#[derive(Debug, Args)]
pub(crate) struct Audit {
    /// Only records of this kind. May be repeated.
    #[arg(long, value_enum, value_name = "KIND")]
    kind: Vec<Kind>,
    /// Only calls of the caller with this name.
    #[arg(long, value_name = "NAME", value_parser = not_empty)]
    by: Option<String>,
    /// Only records that name this account.
    #[arg(long, value_name = "ACCOUNT", value_parser = not_empty)]
    account: Option<String>,
    /// Only records from this time on, such as 2026-01-31T12:00:00Z, or from this long ago, such as
    /// 2h.
    #[arg(long, value_name = "TIME", value_parser = parse_time_or_age)]
    since: Option<Timestamp>,
    /// Only records before this time.
    #[arg(long, value_name = "TIME", value_parser = parse_time_or_age)]
    until: Option<Timestamp>,
    /// Maximum number of records to show. 0 shows all.
    #[arg(long, value_name = "N", default_value_t = 100)]
    limit: u64,
    #[command(flatten)]
    freshness: Freshness,
}

/// What a record is about.
#[derive(Debug, Clone, Copy, ValueEnum)]
enum Kind {
    /// An operator changed the cluster, or held or purged an account, or tried to.
    Act,
    /// Accounts were exported, or a change stream was opened.
    Export,
    /// Credentials were read.
    CredentialRead,
    /// A call was refused because of a missing role, or because of its certificate.
    Refusal,
    /// Accounts were listed or searched, or read by the support role.
    Read,
    /// The cluster purged an account after its grace period.
    Purge,
}

impl From<Kind> for v1::AuditKind {
    fn from(kind: Kind) -> Self {
        match kind {
            Kind::Act => v1::AuditKind::Act,
            Kind::Export => v1::AuditKind::Export,
            Kind::CredentialRead => v1::AuditKind::CredentialRead,
            Kind::Refusal => v1::AuditKind::Refusal,
            Kind::Read => v1::AuditKind::Read,
            Kind::Purge => v1::AuditKind::Purge,
        }
    }
}

/// Runs the command.
pub(super) async fn run(audit: &Audit, global: &Global) -> Result<(), Failure> {
    let client = global.client()?;
    let account = audit.account.as_deref();
    let mut left = match audit.limit {
        0 => u64::MAX,
        limit => limit,
    };
    let mut request = v1::ListAuditRecordsRequest {
        kinds: audit
            .kind
            .iter()
            .map(|kind| v1::AuditKind::from(*kind).into())
            .collect(),
        caller: audit.by.clone().unwrap_or_default(),
        account: account.map_or_else(String::new, |account| global.account_name(account)),
        start_time: audit.since,
        end_time: audit.until,
        consistency: audit.freshness.consistency()?,
        ..v1::ListAuditRecordsRequest::default()
    };
    let mut rows = Vec::new();
    while left > 0 {
        request.page_size = i32::try_from(left).unwrap_or(i32::MAX);
        let page = client
            .list_audit_records(request.clone(), &global.call_options())
            .await?;
        if !page.stores_records {
            return Err(ClientError::server_too_old("the cluster stores no audit records").into());
        }
        for record in &page.records {
            match global.output {
                Format::Json => output::print_line(&record_json(record).to_string())?,
                Format::Human => rows.push(record_row(record)),
            }
            left -= 1;
        }
        request.page_token = page.next_page_token;
        if request.page_token.is_empty() {
            break;
        }
    }
    if !rows.is_empty() {
        let head = [
            "TIME",
            "KIND",
            "CALLER",
            "FROM",
            "METHOD",
            "RESULT",
            "WHAT",
            "REASON",
            "CERTIFICATE",
        ];
        output::print_line(&output::format_table(&head, rows))?;
    }
    if !request.page_token.is_empty() {
        note!("there are earlier records; --limit 0 shows all");
    }
    Ok(())
}

fn kind_name(record: &v1::AuditRecord) -> &'static str {
    record.kind().as_str_name().trim_start_matches("AUDIT_KIND_")
}

fn record_json(record: &v1::AuditRecord) -> Value {
    let context = record.context.clone().unwrap_or_default();
    json!({
        "call_time": record.call_time.map(time_text),
        "kind": kind_name(record),
        "caller": record.caller,
        "caller_address": record.caller_address,
        "node_id": record.node_id,
        "method": record.method,
        "error": record.error,
        "actor": context.actor,
        "reason": context.reason,
        "request": record.request,
        "account": record.account,
        "count": record.count,
        "certificate_serial_number": record.certificate_serial_number,
        "accounts_read": record.accounts_read,
    })
}

fn record_row(record: &v1::AuditRecord) -> Vec<String> {
    let method = record.method.rsplit('/').next().unwrap_or_default();
    let method = match record.count {
        0 | 1 => method.to_owned(),
        count => format!("{method} ({count} times)"),
    };
    let result = match record.error.as_str() {
        "" => "OK",
        error => error,
    };
    let what = match record.accounts_read {
        0 if record.request.is_empty() => record.account.clone(),
        0 => record.request.clone(),
        accounts => counted(accounts, "account", "accounts"),
    };
    let context = record.context.clone().unwrap_or_default();
    vec![
        record.call_time.map(time_text).unwrap_or_default(),
        kind_name(record).to_owned(),
        record.caller.clone(),
        record.caller_address.clone(),
        method,
        result.to_owned(),
        what,
        context.reason,
        record.certificate_serial_number.clone(),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_record_is_one_line() {
        let record = v1::AuditRecord {
            kind: v1::AuditKind::Refusal.into(),
            call_time: Some(Timestamp::default()),
            caller: "shop.internal".into(),
            caller_address: "10.0.0.7".into(),
            method: "holdfast.v1.ClusterService/Drain".into(),
            error: "ROLE_MISSING".into(),
            count: 3,
            ..v1::AuditRecord::default()
        };
        assert_eq!(
            record_row(&record)[..6],
            [
                "1970-01-01T00:00:00Z",
                "REFUSAL",
                "shop.internal",
                "10.0.0.7",
                "Drain (3 times)",
                "ROLE_MISSING"
            ]
        );
        assert_eq!(record_json(&record)["call_time"], "1970-01-01T00:00:00Z");
    }
}
