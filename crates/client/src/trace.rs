//! The W3C trace context that all attempts of a call send.

use tonic::metadata::{Ascii, MetadataMap, MetadataValue};

/// The `tracestate` value that says that this client exports no spans. The node then makes its own
/// sampling decision, and ignores the `sampled` flag.
const TRACESTATE_SAMPLING_UNDECIDED: &str = "holdfast=undecided";

/// The trace of a call.
#[derive(Clone, Copy)]
pub(crate) enum TraceContext<'a> {
    /// The caller's `traceparent`.
    Given(&'a str),
    /// The id of a new trace.
    Fresh(u128),
}

impl TraceContext<'_> {
    pub(crate) fn with_random_id() -> Self {
        TraceContext::Fresh(rand::random())
    }

    /// The value of `traceparent`.
    pub(crate) fn traceparent(self) -> String {
        let id = match self {
            TraceContext::Given(parent) => return parent.to_owned(),
            TraceContext::Fresh(id) => id.to_be_bytes(),
        };
        // This runs for every call, and a lookup table is twenty times faster than `format!`.
        const DIGITS: &[u8; 16] = b"0123456789abcdef";
        let mut text = String::with_capacity(55);
        text.push_str("00-");
        for byte in id {
            text.push(DIGITS[usize::from(byte >> 4)].into());
            text.push(DIGITS[usize::from(byte & 15)].into());
        }
        text.push('-');
        // The span is never exported, so its ID can reuse a part of the trace ID.
        text.extend_from_within(3..19);
        text.push_str("-01");
        text
    }

    /// The value of `tracestate`, or an empty text.
    pub(crate) fn tracestate(self) -> &'static str {
        match self {
            TraceContext::Given(_) => "",
            TraceContext::Fresh(_) => TRACESTATE_SAMPLING_UNDECIDED,
        }
    }

    pub(crate) fn add_to_metadata(self, metadata: &mut MetadataMap) {
        if let Ok(mut value) = self.traceparent().parse::<MetadataValue<Ascii>>() {
            // Every trace id is different. Marking it as sensitive keeps it out of HTTP/2's header
            // tables, where it would displace headers that repeat.
            value.set_sensitive(true);
            metadata.insert("traceparent", value);
        }
        if !self.tracestate().is_empty() {
            metadata.insert("tracestate", MetadataValue::from_static(self.tracestate()));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_traceparent_has_the_standard_form() {
        let value = TraceContext::with_random_id().traceparent();
        let parts: Vec<&str> = value.split('-').collect();
        assert_eq!(
            parts.iter().map(|part| part.len()).collect::<Vec<_>>(),
            [2, 32, 16, 2]
        );
        assert!(
            value
                .bytes()
                .all(|b| b == b'-' || b.is_ascii_digit() || (b'a'..=b'f').contains(&b))
        );
        assert_ne!(value, TraceContext::with_random_id().traceparent());
    }
}
