//! Loads certificates at the start, reloads them while the node runs, and warns about them.
//!
//! The files are polled, because network and container file systems do not reliably notify of
//! changes. `transport` holds the certificates themselves.

use std::sync::Arc;
use std::time::Duration;

use holdfast_node_base::alarms::Condition;
use holdfast_node_base::clock::SystemClock;
use holdfast_node_base::config::Config;
use holdfast_node_base::lifecycle::Phase;
use holdfast_node_base::metric_definitions::{
    CERTIFICATE_EXPIRY_SECONDS, CERTIFICATE_FILES_REFUSED, CERTIFICATE_WARNING_SECONDS,
};
use holdfast_node_base::transport::start_error::StartError;
use holdfast_node_base::transport::{CertificateReload, SpanExporter, Tls, TransportError};
use holdfast_node_shard::node::Node;
use holdfast_node_shard::{Shard, rules};
use holdfast_types::{Clock, Millis};
use holdfast_wire::v1;

/// How often the certificate files are checked for changes.
const POLL_INTERVAL: Duration = Duration::from_secs(5);
/// How often the list of revoked certificates is applied to the connections with other nodes.
const REVOCATION_POLL_INTERVAL: Duration = Duration::from_millis(200);
/// Maximum number of clients that an alarm names.
const CLIENTS_PER_ALARM_MAX: usize = 5;

/// Loads the configured certificates as at startup, and verifies this node's certificate the way
/// other nodes and clients will.
///
/// # Errors
/// If a certificate is missing or cannot be used, or if others will reject it: it has expired,
/// lacks a required name or usage, or is from another CA.
pub fn check_certificates(config: &Config) -> Result<(), StartError> {
    SpanExporter::check(config)?;
    let all = |tls: Tls| [tls.certificate_errors(), tls.unusable_issuer_files()].concat();
    let objections = Tls::load(config)?.map_or_else(Vec::new, all);
    if objections.is_empty() {
        Ok(())
    } else {
        Err(StartError::Transport(objections.join("\n  ")))
    }
}

/// What an operator should know about certificates that [`check_certificates`] accepts: they expire
/// soon, or lack the host where clients are told to connect. One sentence each.
///
/// # Errors
/// If a certificate is missing or cannot be used.
pub fn certificate_warnings(config: &Config) -> Result<Vec<String>, StartError> {
    let Some(tls) = Tls::load(config)? else {
        return Ok(Vec::new());
    };
    let mut warnings = expiry_warnings(&tls, SystemClock.now());
    warnings.extend(tls.missing_host_warnings());
    Ok(warnings)
}

/// A message for each file with a certificate that expires soon, or with none that is valid.
fn expiry_warnings(tls: &Tls, now: Millis) -> Vec<String> {
    let expiries = tls.expiries();
    let warnings = expiries.iter().filter_map(|expiry| expiry.warning(now));
    warnings.chain(tls.no_valid_client_ca_warning()).collect()
}

/// Loads the configured certificates. A certificate that looks invalid is logged but does not stop
/// the start: others may accept it, for example if this node's clock is wrong.
pub fn load(config: &Config) -> Result<Option<Tls>, TransportError> {
    let tls = Tls::load(config)?;
    tls.iter().for_each(log_certificate_errors);
    Ok(tls)
}

fn log_certificate_errors(tls: &Tls) {
    for objection in tls.certificate_errors() {
        tracing::error!(
            objection,
            "other nodes or clients will reject this node's certificate"
        );
    }
}

/// Applies changes of certificate files, revocations and token issuers, until the node stops.
pub(crate) async fn reload_periodically(shard: Arc<Shard>) {
    let Some(tls) = &shard.node.tls else { return };
    tokio::select! {
        biased;
        () = async { tls.refresh_issuers().await; std::future::pending().await } => {}
        () = poll_revocations(&shard, tls) => {}
        () = poll_files(&shard, tls) => {}
    }
}

/// Opens new connections for the next messages to other nodes, with new handshakes.
fn reconnect_peers(shard: &Shard, tls: &Tls) {
    if let Some(certificates) = tls.for_peers() {
        shard.group.replace_tls(certificates);
    }
    shard.node.peers.reconnect();
}

async fn poll_revocations(shard: &Shard, tls: &Tls) {
    let mut revision = 0;
    // A read error has already stopped the node, and ends this loop.
    while let Ok(rules) = rules::enforced_rules(shard) {
        if let Some(rules) = rules.filter(|rules| rules.value.revision != revision) {
            revision = rules.value.revision;
            if tls.revoke(rules.value.revoked.keys().cloned().collect()) {
                reconnect_peers(shard, tls);
            }
        }
        tokio::time::sleep(REVOCATION_POLL_INTERVAL).await;
    }
}

/// Polls the certificate files, and uses new certificates for new connections.
async fn poll_files(shard: &Shard, tls: &Tls) {
    loop {
        let asked = tokio::select! {
            biased;
            () = shard.node.lifecycle.reached(Phase::Stopping) => return,
            () = shard.node.read_certificates.notified() => true,
            () = tokio::time::sleep(POLL_INTERVAL) => false,
        };
        match tls.reload(asked).await {
            CertificateReload::Taken => {
                reconnect_peers(shard, tls);
                tracing::info!("new connections use the certificates that were just read");
                log_certificate_errors(tls);
            }
            CertificateReload::Unchanged if asked => tracing::info!("the certificate files have not changed"),
            // An operator requested this reload, so log the error now. The alarm about the error is
            // logged only when it is raised, and then every hour.
            CertificateReload::Refused(why) if asked => {
                tracing::error!(
                    why,
                    "the certificate files cannot be used; the earlier certificates stay in use"
                );
            }
            CertificateReload::Unchanged | CertificateReload::Changing | CertificateReload::Refused(_) => {}
        }
    }
}

/// The alarms about certificates.
pub fn alarm_conditions(node: &Node) -> Vec<Condition> {
    let Some(tls) = &node.tls else { return Vec::new() };
    let mut found = Vec::new();
    let mut raise = |kind, what| {
        let member = None;
        found.push(Condition { kind, member, what });
    };
    let mut expiring = expiry_warnings(tls, node.clock.now());
    if tls.is_own_certificate_revoked() {
        expiring.push("the certificate in tls.cert is revoked".to_owned());
    }
    if !expiring.is_empty() {
        let what = format!(
            "{}; replace the file, and the node reads it without a restart",
            expiring.join("; ")
        );
        raise(v1::AlarmKind::CertificateExpires, what);
    }
    let mut clients = tls.expiring_client_warnings(node.clock.now());
    if clients.len() > CLIENTS_PER_ALARM_MAX {
        let more = clients.split_off(CLIENTS_PER_ALARM_MAX).len();
        clients.push(format!("{more} more expire later"));
    }
    if !clients.is_empty() {
        let what = format!(
            "{}; give each client a new one, and restart it",
            clients.join("; ")
        );
        raise(v1::AlarmKind::ClientCertificateExpires, what);
    }
    let issuers = tls.issuer_errors();
    if !issuers.is_empty() {
        raise(v1::AlarmKind::IssuerKeysUnreadable, issuers.join("; "));
    }
    if let Some(why) = tls.reload_error() {
        let what = format!("the certificate files have changed, but the earlier ones stay in use: {why}");
        raise(v1::AlarmKind::CertificateRefused, what);
    }
    found
}

/// Updates the gauges about certificate expiry and reloads.
pub(crate) fn update_gauges(node: &Node) {
    let Some(tls) = &node.tls else { return };
    let now = node.clock.now();
    for expiry in tls.expiries() {
        let left_s = expiry.left_s(now) as f64;
        metrics::gauge!(CERTIFICATE_EXPIRY_SECONDS, "setting" => expiry.setting).set(left_s);
        metrics::gauge!(CERTIFICATE_WARNING_SECONDS, "setting" => expiry.setting)
            .set(expiry.warning_s as f64);
    }
    let refused = tls.reload_error().is_some();
    metrics::gauge!(CERTIFICATE_FILES_REFUSED).set(f64::from(u8::from(refused)));
}
