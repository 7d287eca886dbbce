//! Counts or updates the accounts that match conditions, by scanning all accounts page by page. An
//! account that changes before it is written is read again, and must still match.

use std::collections::{BTreeMap, VecDeque};
use std::str::FromStr;

use futures::future::try_join_all;
use holdfast_accounts::is_attribute_name;
use holdfast_client::v1::{self, AccountState};
use holdfast_formats::json::{AttributeForm, AttributeJson, ServerFields};

use crate::field::{self, TEXT_FIELDS, is_same_value};
use crate::write::WRITE_ATTEMPTS_MAX;
use crate::{Change, Conflict, Edit, Error, Field, Value, Writer};

const SCANNED_STATES: [AccountState; 2] = [AccountState::Active, AccountState::Suspended];

/// `FIELD=VALUE`, `FIELD!=VALUE`, `has:FIELD` or `lacks:FIELD`.
#[derive(Clone)]
pub struct Condition {
    field: Field,
    /// The value to compare the field with. `None` matches any value.
    value: Option<String>,
    is_negated: bool,
}

fn parse_field(name: &str) -> Result<Field, Error> {
    let field = match name.split_once('.') {
        Some((_, rest))
            if rest.is_empty() || rest.contains(|c: char| c.is_uppercase() || " <>=!".contains(c)) =>
        {
            None
        }
        Some(("attributes", name)) if is_attribute_name(name) => Some(Field::Attribute(name.into())),
        Some(("labels", name)) => Some(Field::Label(name.into())),
        Some(("restrictions", code)) => Some(Field::Restriction(code.into())),
        _ => TEXT_FIELDS
            .into_iter()
            .find(|text| *text == name)
            .map(Field::Text),
    };
    let known = "display_name, locale, time_zone, attributes.NAME, labels.NAME or restrictions.CODE";
    field.ok_or_else(|| Error::Invalid(format!("`{name}` is not a field; use {known}")))
}

impl FromStr for Condition {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self, Error> {
        let (name, value, is_negated) = match (text.split_once('='), text.split_once(':')) {
            // An empty value usually comes from a shell variable that is not set.
            (Some((name, value)), _)
                if !value.is_empty() && !value.starts_with('=') && !name.starts_with("restrictions.") =>
            {
                (
                    name.strip_suffix('!').unwrap_or(name),
                    Some(value.to_owned()),
                    name.ends_with('!'),
                )
            }
            (None, Some((word @ ("has" | "lacks"), name))) => (name, None, word == "lacks"),
            _ => {
                let forms = "FIELD=VALUE, FIELD!=VALUE, has:FIELD or lacks:FIELD; restrictions have no value";
                return Err(Error::Invalid(format!(
                    "`{text}` is not a condition; use {forms}"
                )));
            }
        };
        Ok(Condition {
            field: parse_field(name)?,
            value,
            is_negated,
        })
    }
}

impl Condition {
    fn matches(&self, fields: &BTreeMap<Field, Value>) -> bool {
        let found = fields.get(&self.field);
        let is_equal = found.is_some_and(|found| {
            self.value
                .as_ref()
                .is_none_or(|text| value_equals_text(found, text))
        });
        is_equal != self.is_negated
    }
}

fn value_equals_text(value: &Value, text: &str) -> bool {
    use v1::attribute::Value::{DoubleValue, StringListValue, StringValue};
    // Also accept a JSON string, because the output and `--set` use that form.
    let is_equal = |own: &String| {
        own == text
            || (text.starts_with('"') && serde_json::from_str::<String>(text).is_ok_and(|text| *own == text))
    };
    match value {
        Value::Text(own) => is_equal(own),
        Value::Attribute(attribute) => match &attribute.value {
            Some(StringValue(own)) => is_equal(own),
            Some(StringListValue(list)) => list.values.iter().any(is_equal),
            Some(DoubleValue(own)) => text.parse() == Ok(*own),
            _ => {
                AttributeJson::from(attribute.clone())
                    .value_text()
                    .trim_matches('"')
                    == text
            }
        },
        _ => false,
    }
}

/// A scan over the active and suspended accounts of a realm.
pub struct BulkUpdate {
    writer: Writer,
    conditions: Vec<Condition>,
    wanted: BTreeMap<Field, Option<Value>>,
    /// How many more accounts may change.
    left: u64,
    page: VecDeque<v1::Account>,
    /// The token of the next page of accounts. `None`: the last page has been read.
    next_page: Option<String>,
}

impl BulkUpdate {
    /// Prepares a bulk update. `values` has the names of fields and their new values; `None`
    /// removes the field. The scan ends once `limit` accounts have needed a change.
    ///
    /// # Errors
    /// If a field cannot be set, or is named twice.
    pub fn new(
        writer: Writer,
        conditions: Vec<Condition>,
        values: &[(&str, Option<&str>)],
        limit: u64,
    ) -> Result<Self, Error> {
        let mut wanted = BTreeMap::new();
        for (name, text) in values {
            let invalid = |why: &str| Error::Invalid(format!("{name}: {why}"));
            let field = parse_field(name)?;
            let value = match (&field, *text) {
                (Field::Restriction(_), _) => return Err(invalid("this command changes no restriction")),
                (_, Some("")) => return Err(invalid("the value is empty; --unset removes a field")),
                (Field::Attribute(_), Some(text)) => {
                    let read = AttributeForm::from_argument(text)
                        .and_then(|form| form.into_proto(ServerFields::State));
                    Some(Value::Attribute(read.map_err(|why| invalid(&why))?))
                }
                (_, text) => text.map(|text| Value::Text(text.into())),
            };
            if wanted.insert(field, value).is_some() {
                return Err(invalid("it is named twice"));
            }
        }
        Ok(BulkUpdate {
            writer,
            conditions,
            wanted,
            left: limit,
            page: VecDeque::new(),
            next_page: Some(String::new()),
        })
    }

    /// Updates the next batch of accounts, and returns an edit for each match. `None`: the scan is
    /// complete.
    ///
    /// # Errors
    /// If the cluster fails. Some of these accounts may have changed.
    pub async fn next_round(&mut self) -> Result<Option<Vec<Edit>>, Error> {
        if self.page.is_empty() || self.left == 0 {
            let Some(page_token) = self.next_page.clone().filter(|_| self.left > 0) else {
                return Ok(None);
            };
            let cluster = &self.writer.cluster;
            let request = v1::ListAccountsRequest {
                parent: cluster.realm.clone(),
                page_size: 250,
                page_token,
                states: SCANNED_STATES.map(Into::into).into(),
                ..Default::default()
            };
            let page = cluster.client.list_accounts(request, &cluster.call).await?;
            self.next_page = Some(page.next_page_token).filter(|token| !token.is_empty());
            self.page = page.accounts.into();
        }
        let (mut edits, mut changing) = (Vec::new(), 0);
        while changing < self.left.min(self.writer.batch_size() as u64)
            && let Some(account) = self.page.pop_front()
        {
            edits.extend(
                self.plan_edit(account)
                    .inspect(|edit| changing += u64::from(!edit.changes.is_empty())),
            );
        }
        self.left -= changing;
        self.writer.throttle(changing as usize).await;
        let edits = try_join_all(edits.into_iter().map(|edit| self.apply_edit(edit))).await?;
        Ok(Some(edits.into_iter().flatten().collect()))
    }

    /// Plans the changes of an account. `None`: it does not match the conditions.
    fn plan_edit(&self, account: v1::Account) -> Option<Edit> {
        let mut edit = Edit {
            ends_sessions: false,
            has_later_login_method: false,
            account: account.account_id.clone(),
            revision: account.revision,
            labels: account.labels.clone(),
            changes: Vec::new(),
        };
        let (state, mut fields) = (account.state(), field::account_fields(account));
        if !SCANNED_STATES.contains(&state)
            || !self.conditions.iter().all(|condition| condition.matches(&fields))
        {
            return None;
        }
        for (field, to) in &self.wanted {
            if !is_same_value(fields.get(field), to.as_ref()) {
                edit.changes
                    .push(Change::planned(field.clone(), fields.remove(field), to.clone()));
            }
        }
        Some(edit)
    }

    async fn apply_edit(&self, mut edit: Edit) -> Result<Option<Edit>, Error> {
        for _ in 0..WRITE_ATTEMPTS_MAX {
            if self.writer.write(&mut edit).await? {
                return Ok(Some(edit));
            }
            let account = Box::pin(self.writer.cluster.account(&edit.account)).await?;
            let Some(again) = account.and_then(|account| self.plan_edit(account)) else {
                return Ok(None);
            };
            edit = again;
        }
        edit.skip_changes(&Conflict::Meanwhile, |_| true);
        Ok(Some(edit))
    }
}
