//! Propagates one trace ID through all modules and nodes that handle a call (W3C Trace Context).
//!
//! A caller may send `traceparent`. Otherwise this node creates the ID, and returns it in the
//! answer's `traceparent`. The ID is a field of the request's span, goes with a forwarded request,
//! and is recorded with each change event.
//!
//! If the node exports traces, this module also decides which requests are exported. A caller that
//! traces its requests has decided it with the flag "sampled". For other callers, the first node
//! decides, and the next node keeps that decision.

use arrayvec::ArrayString;
use tonic::metadata::MetadataMap;
use uuid::Uuid;

/// The metadata key of the trace, in a client's call and in the answer.
pub const TRACEPARENT: &str = "traceparent";

/// The metadata key for vendor-specific trace data.
const TRACESTATE: &str = "tracestate";
/// The `tracestate` of a Rust client that creates trace IDs but exports no spans. The node then
/// ignores the client's "sampled" flag and parent span.
const SAMPLING_UNDECIDED: &str = "holdfast=undecided";

/// A `traceparent` of version 00: the version, the trace ID, the parent and the flags.
const TRACEPARENT_TEMPLATE: &str = "vv-tttttttttttttttttttttttttttttttt-pppppppppppppppp-ff";

/// The flag "sampled": the trace is exported.
const SAMPLED_FLAG: u8 = 0b01;
/// The flags that are passed on with the trace ID: "sampled", and "random trace ID" (Trace Context
/// Level 2). Other flags have no known meaning, so they are not passed on.
const KNOWN_FLAGS: u8 = 0b11;

/// The trace of a call, and this node's span in it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TraceContext {
    /// 32 lower-case hex digits, not all zero.
    pub trace_id: ArrayString<32>,
    /// The bits of [`KNOWN_FLAGS`] that the caller set in its `traceparent`.
    flags: u8,
    /// Whether this node created the ID, so that the caller does not know it yet.
    is_generated: bool,
    /// The span that this node exports for the request. `None`: it exports none.
    pub span: Option<SpanIds>,
}

/// The IDs of a span and of its parent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SpanIds {
    /// The span's ID. It is never zero.
    pub id: u64,
    /// The caller's span. `None`: the trace begins here.
    pub parent: Option<u64>,
}

impl TraceContext {
    /// The caller's trace, or a new one. `sampling_ratio`: the fraction of requests that this node
    /// exports if their callers have not decided. `None`: this node exports no traces.
    pub fn of_call(metadata: &MetadataMap, sampling_ratio: Option<f64>) -> Self {
        let state = sampling_ratio.and_then(|_| metadata_text(metadata, TRACESTATE));
        Self::of(metadata_text(metadata, TRACEPARENT), state, sampling_ratio)
    }

    /// Like [`Self::of_call`], from the values of `traceparent` and `tracestate`.
    pub fn of(parent: Option<&str>, state: Option<&str>, sampling_ratio: Option<f64>) -> Self {
        let given = parent.and_then(Self::parse_traceparent);
        let is_decided = sampling_ratio.is_some() && state != Some(SAMPLING_UNDECIDED);
        match (given, sampling_ratio) {
            (Some((trace, parent)), _) if is_decided => trace.with_span_if_sampled(Some(parent)),
            (given, Some(ratio)) => {
                let mut trace = given.map_or_else(Self::fresh, |(trace, _)| trace);
                trace.flags &= !SAMPLED_FLAG;
                if rand::random_bool(ratio) {
                    trace.flags |= SAMPLED_FLAG;
                }
                trace.with_span_if_sampled(None)
            }
            (given, None) => given.map_or_else(Self::fresh, |(trace, _)| trace),
        }
    }

    /// The trace of a request that another node forwards. `exports`: whether this node exports
    /// traces.
    pub fn of_forwarded(header: &str, exports: bool) -> Self {
        match Self::parse_traceparent(header) {
            Some((trace, parent)) if exports => trace.with_span_if_sampled(Some(parent)),
            Some((trace, _)) => trace,
            None => Self::fresh(),
        }
    }

    /// Creates a trace with a new ID. It is not exported.
    pub fn fresh() -> Self {
        let mut digits = Uuid::encode_buffer();
        let trace_id = ArrayString::from(Uuid::now_v7().simple().encode_lower(&mut digits));
        TraceContext {
            trace_id: trace_id.expect("a UUID has 32 digits"),
            flags: 0,
            is_generated: true,
            span: None,
        }
    }

    /// Gives the request a span if its trace is sampled. `parent`: the caller's span ID, in hex.
    fn with_span_if_sampled(self, parent: Option<&str>) -> Self {
        let span = (self.flags & SAMPLED_FLAG != 0).then(|| SpanIds {
            id: new_span_id(),
            parent: parent.and_then(|digits| u64::from_str_radix(digits, 16).ok()),
        });
        TraceContext { span, ..self }
    }

    /// Parses version 00, or the part of a later version that version 00 defines. Also returns the
    /// digits of the caller's span ID.
    fn parse_traceparent(text: &str) -> Option<(Self, &str)> {
        let (known, rest) = text.split_at_checked(TRACEPARENT_TEMPLATE.len())?;
        // Branch-free, so that the compiler vectorizes it. This runs for every call.
        let fits = |(byte, shape): (&u8, &u8)| {
            let is_digit = (byte.wrapping_sub(b'0') < 10) | (byte.wrapping_sub(b'a') < 6);
            ((*shape == b'-') & (*byte == b'-')) | ((*shape != b'-') & is_digit)
        };
        let pairs = known.as_bytes().iter().zip(TRACEPARENT_TEMPLATE.as_bytes());
        if !pairs.fold(true, |all, pair| all & fits(pair)) {
            return None;
        }
        let (version, trace_id, parent, flags) = (&known[..2], &known[3..35], &known[36..52], &known[53..]);
        let has_ended = rest.is_empty() || (version != "00" && rest.starts_with('-'));
        let set = |text: &str| text.bytes().any(|b| b != b'0');
        if !(version != "ff" && has_ended && set(trace_id) && set(parent)) {
            return None;
        }
        let flags = u8::from_str_radix(flags, 16).ok()? & KNOWN_FLAGS;
        let trace = TraceContext {
            trace_id: ArrayString::from(trace_id).ok()?,
            flags,
            is_generated: false,
            span: None,
        };
        Some((trace, parent))
    }

    /// The `traceparent` for work done on behalf of the request: the same trace, with this node's
    /// span or a new ID as the parent.
    pub fn to_header(&self) -> String {
        self.format_header(self.span.map_or_else(new_span_id, |span| span.id), self.flags)
    }

    /// The `traceparent` to return to the caller, if this node created the trace ID.
    pub fn traceparent_for_caller(&self) -> Option<String> {
        self.is_generated.then(|| self.to_header())
    }

    /// The `traceparent` header for forwarding the request to another node. `span_id` is the span
    /// that covers the forwarding. If the request is traced but `span_id` is `None`, the "sampled"
    /// flag is cleared. Otherwise an import would export a span for each account.
    pub fn traceparent_for_forwarding(&self, span_id: Option<u64>) -> String {
        match (self.span, span_id) {
            (None, _) => self.to_header(),
            (Some(_), Some(id)) => self.format_header(id, self.flags),
            (Some(_), None) => self.format_header(new_span_id(), self.flags & !SAMPLED_FLAG),
        }
    }

    /// Formats a `traceparent` by hand: this runs for every call, and `format!` is several times
    /// slower.
    fn format_header(&self, parent: u64, flags: u8) -> String {
        let mut header = String::with_capacity(TRACEPARENT_TEMPLATE.len());
        header.extend(["00-", &self.trace_id]);
        for (number, digits) in [(parent, 16), (flags.into(), 2)] {
            header.push('-');
            let digit = |at: u32| char::from(b"0123456789abcdef"[(number >> (4 * at)) as usize % 16]);
            header.extend((0..digits).rev().map(digit));
        }
        header
    }
}

/// A random span ID. Zero is not valid.
pub(crate) fn new_span_id() -> u64 {
    rand::random::<u64>().max(1)
}

fn metadata_text<'m>(metadata: &'m MetadataMap, key: &str) -> Option<&'m str> {
    metadata.get(key)?.to_str().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    const HEADER: &str = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01";
    const CALLER_SPAN_ID: u64 = 0x00f0_67aa_0ba9_02b7;

    #[test]
    fn a_trace_keeps_its_id_and_flags_between_nodes() {
        let trace = TraceContext::of_forwarded(HEADER, false);
        assert_eq!(&trace.trace_id, "4bf92f3577b34da6a3ce929d0e0e4736");
        let next = trace.traceparent_for_forwarding(None);
        assert_ne!(next, HEADER);
        assert_eq!(trace.format_header(CALLER_SPAN_ID, SAMPLED_FLAG), HEADER);
        let later_version = format!("01{}-more", &HEADER[2..]);
        assert_eq!(TraceContext::of_forwarded(&later_version, false), trace);
        assert_eq!(TraceContext::of_forwarded(&next, false), trace);
        for (flags, kept) in [("00", "00"), ("02", "02"), ("03", "03"), ("ff", "03")] {
            let given = format!("00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-{flags}");
            let next = TraceContext::of_forwarded(&given, false).to_header();
            assert!(next.ends_with(&format!("-{kept}")), "{flags}: {next}");
        }
    }

    #[test]
    fn an_invalid_header_starts_a_new_trace() {
        for bad in [
            "",
            "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7",
            "00-00000000000000000000000000000000-00f067aa0ba902b7-01",
            "00-4BF92F3577B34DA6A3CE929D0E0E4736-00f067aa0ba902b7-01",
            "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01-extra",
            "ff-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01",
            "01-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-011",
            "00-4bf92f3577b34da6a3ce929d0e0e473-600f067aa0ba902b7-01",
            "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-0é",
        ] {
            assert_eq!(TraceContext::parse_traceparent(bad), None, "{bad:?}");
            assert_eq!(TraceContext::of_forwarded(bad, true).trace_id.len(), 32);
        }
    }

    /// The metadata of a call with this `traceparent` and `tracestate`. Empty values are omitted.
    fn trace_metadata(traceparent: &str, tracestate: &str) -> MetadataMap {
        let mut metadata = MetadataMap::new();
        for (key, value) in [(TRACEPARENT, traceparent), (TRACESTATE, tracestate)] {
            if !value.is_empty() {
                metadata.insert(key, value.parse().unwrap());
            }
        }
        metadata
    }

    #[test]
    fn a_caller_that_traces_its_requests_decides_which_are_exported() {
        let unsampled = HEADER.replace("-01", "-00");
        for ratio in [0.0, 1.0] {
            let sampled = TraceContext::of_call(&trace_metadata(HEADER, "other=1"), Some(ratio));
            assert_eq!(sampled.span.unwrap().parent, Some(CALLER_SPAN_ID));
            assert_eq!(
                TraceContext::of_call(&trace_metadata(&unsampled, ""), Some(ratio)).span,
                None
            );
        }
        assert_eq!(
            TraceContext::of_call(&trace_metadata(HEADER, ""), None).span,
            None,
            "off"
        );
    }

    #[test]
    fn the_first_node_decides_for_other_callers() {
        for (traceparent, tracestate) in [("", ""), (HEADER, SAMPLING_UNDECIDED)] {
            let call = trace_metadata(traceparent, tracestate);
            let exported = TraceContext::of_call(&call, Some(1.0));
            assert_eq!(exported.span.unwrap().parent, None, "the trace begins here");
            assert!(exported.to_header().ends_with("-01"));
            let left_out = TraceContext::of_call(&call, Some(0.0));
            assert_eq!(left_out.span, None);
            assert!(left_out.traceparent_for_forwarding(Some(7)).ends_with("-00"));
        }
    }

    #[test]
    fn the_next_node_continues_the_span_of_the_forwarding() {
        let trace = TraceContext::of_call(&trace_metadata(HEADER, ""), Some(1.0));
        let next = TraceContext::of_forwarded(&trace.traceparent_for_forwarding(Some(7)), true);
        assert_eq!(next.trace_id, trace.trace_id);
        assert_eq!(next.span.unwrap().parent, Some(7));
        let item = TraceContext::of_forwarded(&trace.traceparent_for_forwarding(None), true);
        assert_eq!((item.trace_id, item.span), (trace.trace_id, None));
    }
}
