//! Converts the transport's own errors, for calls that it rejects before any handler of Holdfast
//! runs. tonic returns INTERNAL for a message that cannot be decoded, and OUT_OF_RANGE for one that
//! is too large, both without details. Both are the caller's mistakes, so they become
//! INVALID_ARGUMENT with a violation. Its field is the one where decoding stopped, or [`MESSAGE`]
//! for the whole message.

use tonic::{Code, Status};

use super::{OutcomeView, Problem, Reason};

/// The field of a violation that concerns the whole message.
pub const MESSAGE: &str = "message";

impl Problem {
    /// Converts a status from the transport.
    pub fn from_transport(status: &Status) -> Self {
        let said = status.message();
        match status.code() {
            Code::Internal | Code::InvalidArgument => parse_decode_error(said),
            Code::OutOfRange | Code::ResourceExhausted => parse_size_error(said),
            Code::Unimplemented if said.is_empty() => {
                let why = "this port does not have the method: applications need the client port, operators the \
                           admin port, and some methods a newer release";
                Problem::new(Reason::Unimplemented, why)
            }
            Code::Unimplemented => Problem::new(Reason::Unimplemented, said),
            Code::Cancelled | Code::DeadlineExceeded => Problem::deadline(OutcomeView::Unknown),
            _ => Problem::new(Reason::Internal, format!("the transport failed: {said}"))
                .outcome(OutcomeView::Unknown),
        }
    }

    /// The error for a message of more than `limit` bytes.
    pub fn message_too_large(limit: u64) -> Self {
        message_size_error(format!("must be at most {limit} bytes")).fact("limit", limit)
    }
}

/// Converts prost's error text for a message that cannot be decoded. The text has the path of the
/// invalid field, innermost first: `Message.field: Outer.field: what is wrong`.
fn parse_decode_error(said: &str) -> Problem {
    let mut rest = said
        .strip_prefix("failed to decode Protobuf message: ")
        .unwrap_or(said);
    let mut path = Vec::new();
    while let Some((step, next)) = rest.split_once(": ")
        && let Some((_, field)) = step.split_once('.')
        && !step.contains(' ')
    {
        path.push(field);
        rest = next;
    }
    path.reverse();
    let field = if path.is_empty() {
        MESSAGE.to_owned()
    } else {
        path.join(".")
    };
    let description = format!("cannot be read: {rest}");
    Problem::new(Reason::InvalidField, format!("{field}: {description}")).violation(field, description)
}

fn parse_size_error(said: &str) -> Problem {
    let limit = number_after(said, "limit is: ").or(number_after(said, "size limit, of "));
    let problem = match limit {
        Some(limit) => Problem::message_too_large(limit),
        None => message_size_error(format!("is too large: {said}")),
    };
    match number_after(said, "found ") {
        Some(actual) => problem.fact("actual", actual),
        None => problem,
    }
}

fn message_size_error(description: String) -> Problem {
    Problem::over_limit(MESSAGE, description).fact("what", "message_bytes")
}

fn number_after(text: &str, before: &str) -> Option<u64> {
    let (_, after) = text.split_once(before)?;
    after
        .split(|c: char| !c.is_ascii_digit())
        .next()
        .and_then(|digits| digits.parse().ok())
}

#[cfg(test)]
mod tests {
    use prost::Message;

    use super::*;
    use crate::v1;

    #[test]
    fn the_place_where_decoding_stopped_is_named() {
        // CreateAccountRequest.account.display_name, which is not UTF-8.
        let name = [0x32, 0x02, 0xff, 0xfe];
        let account_tag = 3 << 3 | 2;
        let mut bytes = vec![account_tag, name.len() as u8];
        bytes.extend(name);
        let error = v1::CreateAccountRequest::decode(&*bytes).unwrap_err();
        let problem = Problem::from_transport(&Status::internal(error.to_string()));
        assert_eq!(problem.code(), Code::InvalidArgument);
        assert_eq!(problem.violations[0].field, "account.display_name");
        assert!(problem.violations[0].description.contains("UTF-8"), "{problem:?}");

        let error = v1::CreateAccountRequest::decode(&[0xff_u8][..]).unwrap_err();
        let problem = Problem::from_transport(&Status::internal(error.to_string()));
        assert_eq!(problem.violations[0].field, MESSAGE);
        let problem = Problem::from_transport(&Status::internal("Missing request message."));
        assert_eq!(problem.violations[0].field, MESSAGE);
    }

    #[test]
    fn the_largest_message_is_said() {
        let said = "Error, decoded message length too large: found 5000 bytes, the limit is: 4096 bytes";
        let problem = Problem::from_transport(&Status::out_of_range(said));
        assert_eq!(problem.reason, Reason::LimitExceeded);
        assert_eq!(
            (&*problem.metadata["limit"], &*problem.metadata["actual"]),
            ("4096", "5000")
        );
        assert_eq!(problem.message, "message: must be at most 4096 bytes");
    }

    #[test]
    fn only_what_never_ran_is_said_not_to_have_run() {
        let outcome = |status: Status| Problem::from_transport(&status).outcome;
        assert_eq!(outcome(Status::unimplemented("")), OutcomeView::NotApplied);
        assert_eq!(outcome(Status::cancelled("")), OutcomeView::Unknown);
        assert_eq!(outcome(Status::unknown("?")), OutcomeView::Unknown);
    }
}
