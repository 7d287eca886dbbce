//! Requests to Holdfast and the meaning of its responses, for the SDK and for clients without it.

use std::collections::BTreeMap;

use holdfast_client::v1::attribute::Value;
use holdfast_client::v1::search_accounts_request::Query;
use holdfast_client::{ClientError, Outcome, v1};
use tonic::Code;

use crate::record::Record;
use crate::target::{Change, Class, Failure, Found, SearchPage, Updated};

/// The attribute that holds the payload.
const PAYLOAD_ATTRIBUTE: &str = "payload";

/// A request to create an account in a realm, `realms/…`. It has no request id yet: the SDK or the
/// caller adds one.
pub fn create(parent: &str, record: Record) -> v1::CreateAccountRequest {
    v1::CreateAccountRequest {
        parent: parent.to_owned(),
        account_id: record.id.clone(),
        account: Some(to_account(record)),
        ..v1::CreateAccountRequest::default()
    }
}

/// A request to replace a payload if the version matches. It has no request id yet, like
/// [`create`].
pub fn update(parent: &str, change: Change<'_>) -> v1::UpdateAccountRequest {
    v1::UpdateAccountRequest {
        etag: change.version.to_string(),
        ..overwrite(parent, change.id, change.payload)
    }
}

/// A request to replace a payload, whatever the version is. It has no request id yet, like
/// [`create`].
pub fn overwrite(parent: &str, id: &str, bytes: Vec<u8>) -> v1::UpdateAccountRequest {
    v1::UpdateAccountRequest {
        account: Some(v1::Account {
            name: account_name(parent, id),
            ..v1::Account::default()
        }),
        set_attributes: payload_attributes(bytes),
        ..v1::UpdateAccountRequest::default()
    }
}

/// A linearizable read by id.
pub fn get(parent: &str, id: &str) -> v1::GetAccountRequest {
    v1::GetAccountRequest {
        name: account_name(parent, id),
        ..v1::GetAccountRequest::default()
    }
}

/// A linearizable read by email.
pub fn lookup(parent: &str, email: &str) -> v1::LookupAccountRequest {
    v1::LookupAccountRequest {
        parent: parent.to_owned(),
        identifier: Some(v1::IdentifierReference {
            kind: v1::IdentifierKind::Email.into(),
            value: email.to_owned(),
            ..v1::IdentifierReference::default()
        }),
        ..v1::LookupAccountRequest::default()
    }
}

/// A linearizable read of the login record for this email, with its password hash.
pub fn login_record(parent: &str, email: &str) -> v1::GetLoginRecordRequest {
    v1::GetLoginRecordRequest {
        parent: parent.to_owned(),
        identifier: email.to_owned(),
        identifier_kind: v1::IdentifierKind::Email.into(),
        credential_kinds: vec![v1::CredentialKind::PasswordHash.into()],
        ..v1::GetLoginRecordRequest::default()
    }
}

/// A linearizable search for accounts whose email has this prefix.
pub fn search(parent: &str, prefix: &str) -> v1::SearchAccountsRequest {
    v1::SearchAccountsRequest {
        parent: parent.to_owned(),
        field: "email".to_owned(),
        query: Some(Query::Prefix(prefix.to_owned())),
        ..v1::SearchAccountsRequest::default()
    }
}

/// Converts an UpdateAccount response to the benchmark's result. An etag mismatch is a conflict,
/// not a failure.
pub fn to_update_result(
    response: Result<v1::UpdateAccountResponse, ClientError>,
) -> Result<Updated, Failure> {
    match response {
        Ok(response) => Ok(Updated::To(response.revision)),
        Err(error) if error.reason == "ETAG_MISMATCH" && error.outcome == Outcome::NotApplied => {
            let current = error.metadata.get("current_etag");
            Ok(Updated::Conflict {
                current: current.and_then(|etag| etag.parse().ok()),
            })
        }
        Err(error) => Err(failure(error)),
    }
}

/// Converts the response of a read to the benchmark's result. `None` if the account does not exist.
pub fn to_read_result(response: Result<Option<v1::Account>, ClientError>) -> Result<Option<Found>, Failure> {
    let account = match response {
        Ok(account) => account,
        Err(error) if error.code == Code::NotFound => return Ok(None),
        Err(error) => return Err(failure(error)),
    };
    Ok(account.map(|account| Found {
        payload_bytes: match account
            .attributes
            .get(PAYLOAD_ATTRIBUTE)
            .map(|attribute| &attribute.value)
        {
            Some(Some(Value::BytesValue(bytes))) => bytes.len(),
            _ => 0,
        },
        id: account.account_id,
        version: account.revision,
    }))
}

/// The account ID in a login record. `None` if no account was found.
pub fn login_record_account_id(
    response: Result<v1::GetLoginRecordResponse, ClientError>,
) -> Result<Option<String>, Failure> {
    match response {
        Ok(record) => Ok(record.name.rsplit('/').next().map(str::to_owned)),
        Err(error) if error.code == Code::NotFound => Ok(None),
        Err(error) => Err(failure(error)),
    }
}

/// The accounts that a search has found.
pub fn to_search_page(response: v1::SearchAccountsResponse) -> SearchPage {
    let accounts = response.accounts.into_iter();
    SearchPage {
        ids: accounts.map(|account| account.account_id).collect(),
        has_more: !response.next_page_token.is_empty(),
    }
}

/// Classifies an error.
pub fn failure(error: ClientError) -> Failure {
    let class = match error.code {
        _ if error.outcome == Outcome::Unknown => Class::Unknown,
        Code::ResourceExhausted => Class::Overloaded,
        Code::Unavailable | Code::DeadlineExceeded | Code::Cancelled => Class::Unavailable,
        Code::NotFound => Class::Missing,
        Code::AlreadyExists | Code::FailedPrecondition | Code::Aborted | Code::InvalidArgument => {
            Class::Refused
        }
        _ => Class::Other,
    };
    let reason = if error.reason.is_empty() {
        format!("{:?}", error.code)
    } else {
        error.reason.clone()
    };
    Failure::new(class, format!("{error} ({reason})"))
}

/// The resource name of an account.
pub(crate) fn account_name(parent: &str, id: &str) -> String {
    format!("{parent}/accounts/{id}")
}

/// An account in an import, with its password hash if it has one.
pub(crate) fn import_item(index: u64, mut record: Record) -> v1::ImportItem {
    let credential = record.profile.as_mut().map(|profile| v1::Credential {
        value: Some(v1::credential::Value::PasswordHash(v1::PasswordHash {
            hash: std::mem::take(&mut profile.password_hash),
        })),
        ..v1::Credential::default()
    });
    v1::ImportItem {
        secrets: None,
        source_row: 0,
        index,
        account_id: record.id.clone(),
        account: Some(to_account(record)),
        credentials: credential.into_iter().collect(),
        ..Default::default()
    }
}

fn to_account(record: Record) -> v1::Account {
    let identifier = |kind: v1::IdentifierKind, value| v1::Identifier {
        kind: kind.into(),
        value,
        ..v1::Identifier::default()
    };
    let mut account = v1::Account {
        identifiers: vec![
            identifier(v1::IdentifierKind::Email, record.email),
            identifier(v1::IdentifierKind::Username, record.username),
        ],
        attributes: payload_attributes(record.payload),
        ..v1::Account::default()
    };
    let Some(profile) = record.profile else {
        return account;
    };
    let phone = profile
        .phone
        .map(|phone| identifier(v1::IdentifierKind::Phone, phone));
    account.identifiers.extend(phone);
    let values = profile.interests.map(str::to_owned).into();
    account.attributes.extend([
        attribute("tier", Value::StringValue(profile.tier.to_owned())),
        attribute("birth_year", Value::Int64Value(profile.birth_year)),
        attribute("newsletter", Value::BoolValue(profile.newsletter)),
        attribute("interests", Value::StringListValue(v1::StringList { values })),
    ]);
    v1::Account {
        display_name: profile.display_name,
        locale: profile.locale.to_owned(),
        time_zone: profile.time_zone.to_owned(),
        labels: [("source".to_owned(), profile.source.to_owned())].into(),
        ..account
    }
}

fn payload_attributes(bytes: Vec<u8>) -> BTreeMap<String, v1::Attribute> {
    BTreeMap::from([attribute(PAYLOAD_ATTRIBUTE, Value::BytesValue(bytes.into()))])
}

fn attribute(name: &str, value: Value) -> (String, v1::Attribute) {
    let attribute = v1::Attribute {
        value: Some(value),
        ..v1::Attribute::default()
    };
    (name.to_owned(), attribute)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failures_are_classified() {
        let table = [
            (Code::AlreadyExists, Outcome::NotApplied, Class::Refused),
            (Code::ResourceExhausted, Outcome::NotApplied, Class::Overloaded),
            (Code::Unavailable, Outcome::NotApplied, Class::Unavailable),
            (Code::Unavailable, Outcome::Unknown, Class::Unknown),
            (Code::Internal, Outcome::NotApplied, Class::Other),
        ];
        for (code, outcome, class) in table {
            let error = ClientError::local(code, "scripted", outcome);
            assert_eq!(failure(error).class, class, "{code:?} {outcome:?}");
        }
        let absent = ClientError::local(Code::NotFound, "scripted", Outcome::NotApplied);
        assert_eq!(to_read_result(Err(absent)), Ok(None));
    }
}
