//! Collects the violations of a request, and reads the parts that many requests share.

use holdfast_types::{AccountId, Actor, FieldViolation, RealmId, Rejection, RequestId};

use crate::v1;

/// Collects the field violations (validation errors) of one request.
#[derive(Debug, Default)]
pub struct Check {
    violations: Vec<FieldViolation>,
}

impl Check {
    /// Creates a collector that has no violations yet.
    pub fn new() -> Self {
        Self::default()
    }

    /// Adds a violation of `field`.
    pub fn wrong(&mut self, field: impl Into<String>, description: impl Into<String>) {
        self.violations.push(FieldViolation::new(field, description));
    }

    /// Reads the element at index `at` of a list, and prefixes its violations with the element's
    /// path.
    pub(super) fn read_list_element<T>(
        &mut self,
        list: &str,
        at: usize,
        read: impl FnOnce(&mut Self) -> T,
    ) -> T {
        let first = self.violations.len();
        let value = read(self);
        for violation in &mut self.violations[first..] {
            violation.field.insert_str(0, &format!("{list}[{at}]."));
        }
        value
    }

    /// Returns `value` if there are no violations, and a rejection otherwise. `value` may be `None`
    /// only if a violation was recorded.
    pub fn finish<T>(self, value: Option<T>) -> Result<T, Rejection> {
        match value {
            Some(value) if self.violations.is_empty() => Ok(value),
            _ => Err(Rejection::Invalid(self.violations)),
        }
    }

    /// The value of a required message field.
    pub fn required<T>(&mut self, field: &str, value: Option<T>) -> Option<T> {
        if value.is_none() {
            self.wrong(field, "is required");
        }
        value
    }

    /// Checks that a text has at most `max` bytes.
    pub fn limit_length(&mut self, field: &str, text: String, max: usize) -> String {
        if text.len() > max {
            self.wrong(
                field,
                format!("has {} bytes; at most {max} are allowed", text.len()),
            );
        }
        text
    }

    /// Reads the name of a realm: `realms/{realm}`.
    pub fn realm_name(&mut self, field: &str, name: &str) -> Option<RealmId> {
        let Some(realm) = name.strip_prefix("realms/") else {
            self.wrong(field, "must have the form `realms/{realm}`");
            return None;
        };
        self.realm_id(field, realm)
    }

    /// Parses the resource name of an item's owner. It has the form of an account name, in which
    /// the account ID `-` stands for the realm itself.
    pub(super) fn item_owner_name(&mut self, field: &str, name: &str) -> Option<(RealmId, AccountId)> {
        match name.strip_suffix("/accounts/-") {
            Some(realm) => Some((self.realm_name(field, realm)?, AccountId::realm())),
            None => self.account_name(field, name),
        }
    }

    /// Reads the name of an account: `realms/{realm}/accounts/{account}`.
    pub fn account_name(&mut self, field: &str, name: &str) -> Option<(RealmId, AccountId)> {
        let parts = name
            .strip_prefix("realms/")
            .and_then(|rest| rest.split_once("/accounts/"));
        let Some((realm, account)) = parts else {
            self.wrong(field, "must have the form `realms/{realm}/accounts/{account}`");
            return None;
        };
        let realm = self.realm_id(field, realm);
        let account = self.account_id(field, account);
        realm.zip(account)
    }

    pub(super) fn realm_id(&mut self, field: &str, realm: &str) -> Option<RealmId> {
        RealmId::new(realm)
            .map_err(|error| self.wrong(field, error.reason))
            .ok()
    }

    /// Reads a required account id.
    pub fn account_id(&mut self, field: &str, id: &str) -> Option<AccountId> {
        AccountId::new(id)
            .map_err(|error| self.wrong(field, error.reason))
            .ok()
    }

    /// Reads an optional account id. The outer `None` means that it is invalid.
    pub fn optional_account_id(&mut self, field: &str, id: &str) -> Option<Option<AccountId>> {
        if id.is_empty() {
            Some(None)
        } else {
            self.account_id(field, id).map(Some)
        }
    }

    /// Reads the idempotency key, which every mutation requires.
    pub fn request_id(&mut self, field: &str, id: &str) -> Option<RequestId> {
        if id.is_empty() {
            self.wrong(field, "is required: a UUIDv7 that a retry sends again");
            return None;
        }
        RequestId::parse(id)
            .map_err(|error| self.wrong(field, error.reason))
            .ok()
    }

    /// Reads the actor and the reason. They are empty if the request has no context.
    pub fn actor(&mut self, context: Option<v1::RequestContext>) -> Actor {
        let Some(context) = context else {
            return Actor::default();
        };
        let trace_id = context.trace_id;
        let is_trace_id = trace_id.len() == 32
            && trace_id.bytes().all(|b| matches!(b, b'0'..=b'9' | b'a'..=b'f'))
            && trace_id.bytes().any(|b| b != b'0');
        if !trace_id.is_empty() && !is_trace_id {
            self.wrong(
                "context.trace_id",
                "must be 32 lower-case hexadecimal digits, not all zero",
            );
        }
        Actor {
            actor: self.limit_length("context.actor", context.actor, 256),
            reason: self.limit_length("context.reason", context.reason, 1_024),
            trace_id,
            import: None,
        }
    }
}

/// Reads an etag. `None` if it is empty.
pub fn optional_etag(etag: String) -> Option<String> {
    (!etag.is_empty()).then_some(etag)
}

/// Reads the condition of a request that has an etag, and a resource with the etag in `field`. A
/// caller who sends back what it has read expects that the change is based on it.
pub(super) fn read_either_etag(
    check: &mut Check,
    of_request: String,
    field: &str,
    of_resource: &str,
) -> Option<String> {
    if of_request.is_empty() {
        return optional_etag(of_resource.to_owned());
    }
    if !of_resource.is_empty() && of_resource != of_request {
        check.wrong(
            field,
            "differs from the etag of the request; send only the one that the change is based on",
        );
    }
    Some(of_request)
}

/// Makes a caller's text safe to include in a path or a description: short, and without control
/// characters.
pub fn sanitize_for_error(text: &str) -> String {
    const SHOWN_LENGTH_MAX: usize = 64;
    let shown: String = text
        .chars()
        .take(SHOWN_LENGTH_MAX)
        .flat_map(char::escape_debug)
        .collect();
    if text.chars().count() > SHOWN_LENGTH_MAX {
        format!("{shown}…")
    } else {
        shown
    }
}

/// The field path of the entry `key` in the map field `map`, for error messages.
pub fn map_entry_path(map: &str, key: &str) -> String {
    format!("{map}[\"{}\"]", sanitize_for_error(key))
}
