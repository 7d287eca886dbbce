//! The form in which each crate defines its metrics; see [`table!`]. [`handle!`] is for metrics
//! that change with every request.
#![forbid(unsafe_code)]

/// The handle of a counter, gauge or histogram from a [`table!`]. Each place in the code looks it
/// up only once, because finding a metric by name and labels costs more than changing it:
///
/// ```text
/// holdfast_metrics::handle!(histogram COMMIT_SECONDS).record(seconds);
/// holdfast_metrics::handle!(counter PROPOSALS_TOTAL, "outcome" => "committed").increment(1);
/// ```
///
/// Labels must be constant. The recorder must be installed before the first use. Otherwise the
/// handle never records anything.
#[macro_export]
macro_rules! handle {
    (counter $($metric:tt)+) => {{
        static HANDLE: ::std::sync::OnceLock<::metrics::Counter> = ::std::sync::OnceLock::new();
        HANDLE.get_or_init(|| ::metrics::counter!($($metric)+))
    }};
    (gauge $($metric:tt)+) => {{
        static HANDLE: ::std::sync::OnceLock<::metrics::Gauge> = ::std::sync::OnceLock::new();
        HANDLE.get_or_init(|| ::metrics::gauge!($($metric)+))
    }};
    (histogram $($metric:tt)+) => {{
        static HANDLE: ::std::sync::OnceLock<::metrics::Histogram> = ::std::sync::OnceLock::new();
        HANDLE.get_or_init(|| ::metrics::histogram!($($metric)+))
    }};
}

/// Defines all metrics of a crate, each with its help text, type, unit and name:
///
/// ```text
/// holdfast_metrics::table! {
///     pub fn describe_metrics;
///
///     /// Time to sync the log to disk
///     histogram LOG_SYNC_SECONDS: Seconds = "holdfast_log_sync_seconds";
///     /// Bytes waiting to be written to the log
///     gauge LOG_QUEUE_BYTES: Bytes = "holdfast_log_queue_bytes";
///     /// Proposals, by outcome
///     counter PROPOSALS_TOTAL = "holdfast_proposals_total" ["outcome": "committed", "unknown"];
/// }
/// ```
///
/// Each metric becomes a constant that contains its name, for the macros of the crate `metrics`.
/// The comment above a metric is its help text. `describe_metrics` passes all help texts and units
/// to the installed recorder.
///
/// It also sets counters to 0. Otherwise a counter would appear only with its first event, and a
/// rate would miss that event. A counter with a label is set to 0 for each value of the label, so
/// it lists these values. If they are not known in advance, it names only its labels, and appears
/// with its first event.
///
/// A crate's table is in `src/metric_definitions.rs`. `cargo xtask pages` copies it into
/// `docs/reference/metrics.md`, line by line, so each metric is on a line of its own.
#[macro_export]
macro_rules! table {
    (@counter $($metric:tt)*) => { ::metrics::describe_counter!($($metric)*) };
    (@gauge $($metric:tt)*) => { ::metrics::describe_gauge!($($metric)*) };
    (@histogram $($metric:tt)*) => { ::metrics::describe_histogram!($($metric)*) };
    (@start counter $name:literal) => { ::metrics::counter!($name).increment(0) };
    (@start counter $name:literal [$label:literal: $($value:literal),+]) => {
        $( ::metrics::counter!($name, $label => $value).increment(0); )+
    };
    (@start $($other:tt)*) => {};
    (
        $visibility:vis fn $describe:ident;
        $(
            $(#[doc = $help:literal])+
            $kind:ident $constant:ident $(: $unit:ident)? = $name:literal $([$($labels:tt)*])?;
        )+
    ) => {
        $(
            $(#[doc = $help])+
            $visibility const $constant: &str = $name;
        )+

        /// Describes the metrics of this crate to the installed recorder, and sets counters to 0.
        $visibility fn $describe() {
            $(
                // Each line of a help text begins with a space, which separates the lines. The
                // first line needs none.
                $crate::table!(
                    @$kind $name, $(::metrics::Unit::$unit,)? ::core::concat!($($help),+).trim_start()
                );
                $crate::table!(@start $kind $name $([$($labels)*])?);
            )+
        }
    };
}
