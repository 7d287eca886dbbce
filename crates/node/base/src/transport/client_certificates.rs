//! Tracks client certificates: which expire soon, and which were refused recently.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use holdfast_types::{Millis, SerialNumber};
use holdfast_wire::convert::time;
use parking_lot::Mutex;

use super::PeerCertificate;
use super::certificates::EXPIRY_WARNING_VALIDITY_DIVISOR;

const DAY_MS: u64 = 86_400_000;
/// A certificate is forgotten this long after its last call.
const UNUSED_CERT_TTL_MS: u64 = DAY_MS;
/// How long a certificate is remembered once its client has presented a newer one. Other processes
/// of that client may still use the old one.
const RENEWED_CERT_TTL_MS: u64 = 60_000;
/// Maximum number of certificates, and of refusal causes, that are remembered.
const TRACKED_ENTRIES_MAX: usize = 1_000;
/// Minimum time between two log lines with the same cause.
const LOG_INTERVAL: Duration = Duration::from_secs(60);

/// The certificates that expire soon and are in use.
pub(super) struct ExpiringCerts {
    warning_ms: u64,
    /// Whether `used` has entries. This lets most calls skip the lock.
    any: AtomicBool,
    used: Mutex<BTreeMap<SerialNumber, CertificateUse>>,
}

struct CertificateUse {
    name: String,
    valid_until: Millis,
    last: Millis,
    is_renewed: bool,
}

impl ExpiringCerts {
    pub(super) fn new(warning_days: u32) -> Self {
        ExpiringCerts {
            warning_ms: u64::from(warning_days) * DAY_MS,
            any: AtomicBool::new(false),
            used: Mutex::default(),
        }
    }

    /// Records a call with a valid certificate.
    pub(super) fn record_use(&self, name: &str, certificate: &PeerCertificate, now: Millis) {
        let valid_until = certificate.valid_until;
        let life_ms = valid_until.0.saturating_sub(certificate.valid_from.0);
        let is_soon = valid_until
            < now.plus(
                self.warning_ms
                    .min(life_ms / u64::from(EXPIRY_WARNING_VALIDITY_DIVISOR)),
            );
        // A forwarded call's certificate has no validity dates. The forwarding node tracks its
        // expiry.
        let is_forwarded = valid_until == Millis(u64::MAX);
        if is_forwarded || !(is_soon || self.any.load(Ordering::Relaxed)) {
            return;
        }
        let mut used = self.used.lock();
        for older in used.values_mut() {
            older.is_renewed |= older.valid_until < valid_until && older.name == name;
        }
        if let Some(known) = used.get_mut(&certificate.serial) {
            known.last = now;
        } else if is_soon && used.len() < TRACKED_ENTRIES_MAX {
            let new = CertificateUse {
                name: name.to_owned(),
                valid_until,
                last: now,
                is_renewed: false,
            };
            used.insert(certificate.serial.clone(), new);
            self.any.store(true, Ordering::Relaxed);
        }
    }

    /// A warning for each certificate, earliest expiry first.
    pub(super) fn warnings(&self, now: Millis, is_revoked: impl Fn(&SerialNumber) -> bool) -> Vec<String> {
        let mut used = self.used.lock();
        used.retain(|serial, used| {
            let kept_ms = if used.is_renewed {
                RENEWED_CERT_TTL_MS
            } else {
                UNUSED_CERT_TTL_MS
            };
            now < used.last.plus(kept_ms) && !is_revoked(serial)
        });
        self.any.store(!used.is_empty(), Ordering::Relaxed);
        let mut sorted: Vec<_> = used.iter().collect();
        sorted.sort_by_key(|(_, used)| used.valid_until);
        let message = |(serial, used): (&SerialNumber, &CertificateUse)| {
            let verb = if now > used.valid_until {
                "expired"
            } else {
                "expires"
            };
            let (name, date) = (&used.name, time::timestamp(used.valid_until));
            format!("the certificate of {name:?} with the serial number {serial} {verb} on {date}")
        };
        sorted.into_iter().map(message).collect()
    }
}

/// Rate-limits the log lines about refusals by their cause, because a refused client keeps
/// retrying.
#[derive(Default)]
pub(super) struct LogLimiter(Mutex<BTreeMap<String, Instant>>);

impl LogLimiter {
    /// Whether this cause should be logged now.
    pub(super) fn should_log(&self, why: &str, now: Instant) -> bool {
        let mut logged = self.0.lock();
        logged.retain(|_, at| now < *at + LOG_INTERVAL);
        let is_new = !logged.contains_key(why) && logged.len() < TRACKED_ENTRIES_MAX;
        if is_new {
            logged.insert(why.to_owned(), now);
        }
        is_new
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The current time in these tests, a year after the certificates became valid.
    const NOW: u64 = 365 * DAY_MS;

    fn expiring_on_day(day: u8) -> PeerCertificate {
        PeerCertificate {
            serial: SerialNumber::from_bytes(&[day]),
            valid_from: Millis(0),
            valid_until: Millis(NOW + u64::from(day) * DAY_MS),
        }
    }

    #[test]
    fn a_warning_lasts_until_the_certificate_is_renewed_revoked_or_unused() {
        let expiring = ExpiringCerts::new(30);
        let warnings = |now| expiring.warnings(Millis(NOW + now), |_| false);
        expiring.record_use("shop", &expiring_on_day(30), Millis(NOW));
        let short_lived = PeerCertificate {
            valid_from: Millis(NOW),
            ..expiring_on_day(1)
        };
        expiring.record_use("cart", &short_lived, Millis(NOW + DAY_MS * 2 / 3));
        assert_eq!(warnings(0), [""; 0]);
        for (name, day) in [("crm", 20), ("lake", 10), ("desk", 25)] {
            expiring.record_use(name, &expiring_on_day(day), Millis(NOW));
        }
        let first = "the certificate of \"lake\" with the serial number 0a expires on 1971-01-11T00:00:00Z";
        assert_eq!((warnings(0).len(), warnings(0)[0].as_str()), (3, first));

        expiring.record_use("crm", &expiring_on_day(200), Millis(NOW + 1));
        assert_eq!(warnings(1).len(), 3, "another process may still use the old one");
        assert_eq!(warnings(RENEWED_CERT_TTL_MS).len(), 2);
        let without_lake = expiring.warnings(Millis(NOW + RENEWED_CERT_TTL_MS), |serial| {
            serial.as_str() == "0a"
        });
        assert!(matches!(&without_lake[..], [desk] if desk.contains("desk")));
        assert_eq!(warnings(UNUSED_CERT_TTL_MS), [""; 0]);
    }

    #[test]
    fn a_cause_is_logged_once_a_minute() {
        let (logged, now) = (LogLimiter::default(), Instant::now());
        assert!(logged.should_log("expired", now) && logged.should_log("revoked", now));
        assert!(!logged.should_log("expired", now + LOG_INTERVAL / 2));
        assert!(logged.should_log("expired", now + LOG_INTERVAL));
    }
}
