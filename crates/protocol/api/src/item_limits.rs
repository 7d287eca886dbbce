//! Counts the items of a request's lists before the request is decoded.
//!
//! An empty item has two bytes on the wire, but hundreds in memory. So a message within the size
//! limit could take gigabytes before a method sees that its list is too long. The limits here are
//! far above those of the methods, which give the more helpful errors.

use std::fmt;

use prost::DecodeError;
use prost::encoding::{DecodeContext, WireType, decode_key, decode_varint, skip_field};
use prost_reflect::{FieldDescriptor, Kind, MessageDescriptor};
use tonic::Status;

use crate::descriptors::API_DESCRIPTOR_POOL;

/// The maximum total number of items in a request's top-level lists and maps. No method accepts
/// more than 1,024 in one of them.
const TOP_LEVEL_ITEMS_MAX: usize = 10_000;
/// The maximum total number of messages in nested lists. An import of a thousand accounts stays
/// below it, even if each has the maximum number of identifiers, restrictions and credentials.
/// Nested strings and maps are not counted, so too many of them fail only their account, not the
/// request.
const NESTED_ITEMS_MAX: usize = 200_000;
/// The size of an empty item: its tag and its length.
const ITEM_BYTES_MIN: usize = 2;

/// Refuses an encoded request with too many items. `full_name` gives the name of its type.
pub(crate) fn check_request(full_name: fn() -> String, bytes: &[u8]) -> Result<(), Status> {
    check_item_counts(full_name, bytes).map_err(|why| Status::invalid_argument(why.to_string()))
}

fn check_item_counts(full_name: fn() -> String, bytes: &[u8]) -> Result<(), DecodeFailure> {
    if bytes.len() <= TOP_LEVEL_ITEMS_MAX * ITEM_BYTES_MIN {
        return Ok(());
    }
    let request = API_DESCRIPTOR_POOL.get_message_by_name(&full_name());
    let request = request.expect("the requests of public methods are in the public descriptors");
    ItemCounts::default().add_message(&request, bytes, false)
}

/// The number of top-level and nested list items counted so far.
#[derive(Default)]
struct ItemCounts {
    outer: usize,
    inner: usize,
}

impl ItemCounts {
    /// Counts the items of a message. No message of the API contains itself, so the depth of this
    /// recursion does not depend on the input.
    fn add_message(
        &mut self,
        message: &MessageDescriptor,
        mut bytes: &[u8],
        in_item: bool,
    ) -> Result<(), DecodeFailure> {
        while !bytes.is_empty() {
            let (number, wire_type) = decode_key(&mut bytes)?;
            let mut value = bytes;
            // A malformed message is refused here. prost would notice that a field is longer than
            // the message around it only after it has decoded that field.
            skip_field(wire_type, number, &mut bytes, DecodeContext::default())?;
            if wire_type == WireType::LengthDelimited
                && let Some(field) = message.get_field(number)
            {
                decode_varint(&mut value)?;
                let content = &value[..value.len() - bytes.len()];
                self.add_field(&field, content, in_item)
                    .map_err(|why| why.in_field(&field))?;
            }
        }
        Ok(())
    }

    fn add_field(
        &mut self,
        field: &FieldDescriptor,
        content: &[u8],
        in_item: bool,
    ) -> Result<(), DecodeFailure> {
        let is_item = field.is_list() || field.is_map();
        if is_item && !in_item {
            count_item(&mut self.outer, TOP_LEVEL_ITEMS_MAX, "items")?;
        }
        match field.kind() {
            Kind::Message(message) if !field.is_map() => {
                if is_item && in_item {
                    count_item(&mut self.inner, NESTED_ITEMS_MAX, "items within other items")?;
                }
                self.add_message(&message, content, in_item || is_item)
            }
            _ => Ok(()),
        }
    }
}

fn count_item(counted: &mut usize, max: usize, what: &str) -> Result<(), DecodeFailure> {
    *counted += 1;
    if *counted > max {
        return Err(DecodeFailure::with_reason(format!(
            "the request has more than {max} {what}"
        )));
    }
    Ok(())
}

/// Why a request could not be decoded. The text has the format of prost's errors, so that
/// `Problem::from_transport` in the crate `wire` can extract the field path.
#[derive(Debug)]
struct DecodeFailure {
    /// The path to the invalid field: `Message.field: ` for each level of nesting, innermost first.
    path: String,
    why: String,
}

impl DecodeFailure {
    fn with_reason(why: String) -> Self {
        DecodeFailure {
            path: String::new(),
            why,
        }
    }

    fn in_field(mut self, field: &FieldDescriptor) -> Self {
        self.path += &format!("{}.{}: ", field.parent_message().name(), field.name());
        self
    }
}

impl From<DecodeError> for DecodeFailure {
    fn from(error: DecodeError) -> Self {
        let said = error.to_string();
        let why = said.split_once(": ").map_or(&*said, |(_, why)| why);
        DecodeFailure::with_reason(why.to_owned())
    }
}

impl fmt::Display for DecodeFailure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}", self.path, self.why)
    }
}

#[cfg(test)]
mod tests {
    use holdfast_wire::status::Problem;
    use prost::{Message, Name};

    use super::*;
    use crate::v1;

    /// The message that a caller gets, if the request is refused.
    fn refusal_text<M: Name>(bytes: &[u8]) -> Option<String> {
        let why = check_item_counts(M::full_name, bytes).err()?;
        Some(Problem::from_transport(&Status::invalid_argument(why.to_string())).message)
    }

    fn import_refusal(items: usize, account: &v1::Account) -> Option<String> {
        let item = v1::ImportItem {
            account: Some(account.clone()),
            ..v1::ImportItem::default()
        };
        let items = vec![item; items];
        let payload = v1::import_accounts_request::Payload::Batch(v1::ImportBatch { items });
        let request = v1::ImportAccountsRequest {
            payload: Some(payload),
        };
        refusal_text::<v1::ImportAccountsRequest>(&request.encode_to_vec())
    }

    fn with_identifiers(count: usize) -> v1::Account {
        v1::Account {
            identifiers: vec![v1::Identifier::default(); count],
            ..v1::Account::default()
        }
    }

    #[test]
    fn a_list_that_is_far_too_long_is_refused_with_its_field() {
        let empty = v1::Account::default();
        assert_eq!(import_refusal(TOP_LEVEL_ITEMS_MAX, &empty), None);
        assert_eq!(
            import_refusal(TOP_LEVEL_ITEMS_MAX + 1, &empty).unwrap(),
            "batch.items: cannot be read: the request has more than 10000 items"
        );
    }

    #[test]
    fn the_lists_within_items_are_added_up() {
        assert_eq!(import_refusal(1_000, &with_identifiers(200)), None);
        assert_eq!(
            import_refusal(1_000, &with_identifiers(201)).unwrap(),
            "batch.items.account.identifiers: cannot be read: the request has more than 200000 items \
             within other items"
        );
    }

    #[test]
    fn an_item_with_too_many_labels_is_left_to_fail_alone() {
        let labels = (0..=TOP_LEVEL_ITEMS_MAX).map(|at| (at.to_string(), String::new()));
        let account = v1::Account {
            labels: labels.collect(),
            ..v1::Account::default()
        };
        assert_eq!(import_refusal(1, &account), None);
    }

    #[test]
    fn a_list_cannot_hide_behind_a_wrong_length() {
        let create = v1::CreateAccountRequest {
            account: Some(with_identifiers(NESTED_ITEMS_MAX + 1)),
            ..v1::CreateAccountRequest::default()
        };
        let change = v1::BatchedChange {
            change: Some(v1::batched_change::Change::Create(create)),
        };
        // The length prefix of this element of `changes` says four bytes.
        let bytes = [vec![2 << 3 | 2, 4], change.encode_to_vec()].concat();
        assert_eq!(
            refusal_text::<v1::BatchChangeAccountsRequest>(&bytes).unwrap(),
            "changes: cannot be read: buffer underflow"
        );
    }

    #[test]
    fn no_request_contains_its_own_type() {
        fn assert_not_recursive(message: &MessageDescriptor, around: &[MessageDescriptor]) {
            assert!(!around.contains(message), "{}", message.full_name());
            let around = [around, std::slice::from_ref(message)].concat();
            for field in message.fields() {
                if let Kind::Message(inner) = field.kind() {
                    assert_not_recursive(&inner, &around);
                }
            }
        }
        for service in API_DESCRIPTOR_POOL.services() {
            service
                .methods()
                .for_each(|method| assert_not_recursive(&method.input(), &[]));
        }
    }
}
