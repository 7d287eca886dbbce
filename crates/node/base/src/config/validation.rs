//! Checks a configuration. This reads no file and opens no socket, so `--check-config` and tests
//! check exactly what a start checks.

use std::collections::BTreeSet;

use holdfast_types::{AuditKind, Role, former_ids};
use tokio::sync::Semaphore;

use super::{Config, ConfigProblem};

/// The highest value of a setting in MiB: 16 TiB. It catches sizes that were given in bytes by
/// mistake.
const SIZE_SETTING_MIB_MAX: u64 = 16 * 1024 * 1024;

/// The maximum of `limits.worker_threads`, which catches typing errors. More threads than cores are
/// of no use, and few machines have more cores than this.
const WORKER_THREADS_MAX: usize = 1_024;

/// The highest value of a time in `[automation]`: a year. It catches times that were given in
/// milliseconds by mistake.
const AUTOMATION_SETTING_SECONDS_MAX: u64 = 366 * 86_400;

/// The longest retention of audit records: a hundred years. It catches times that were given in
/// seconds by mistake.
const AUDIT_DAYS_MAX: u64 = 36_500;

/// The lowest `replace_after_s`. A voter that merely restarts must not be replaced.
const REPLACE_AFTER_S_MIN: u64 = 5;

impl Config {
    /// Checks everything that can be checked without files or sockets, and returns all mistakes at
    /// once.
    pub fn validate(&self) -> Result<(), Vec<ConfigProblem>> {
        let mut problems = Problems::default();
        self.validate_identity(&mut problems);
        self.validate_zones(&mut problems);
        self.validate_join_settings(&mut problems);
        self.validate_listeners(&mut problems);
        self.validate_numeric_settings(&mut problems);
        self.validate_upper_bounds(&mut problems);
        self.validate_automation(&mut problems);
        self.validate_audit(&mut problems);
        self.validate_backup(&mut problems);
        self.validate_privacy(&mut problems);
        self.validate_traces(&mut problems);
        if problems.0.is_empty() {
            Ok(())
        } else {
            Err(problems.0)
        }
    }

    fn validate_identity(&self, problems: &mut Problems) {
        if self.node.id == 0 {
            problems.add(
                "node.id",
                "must be set to 1 or more; each node has its own id, and ids are never reused",
            );
        }
        if self.node.data_dir.as_os_str().is_empty() {
            problems.add("node.data_dir", "must not be empty");
        }
        if self.cluster.id.is_nil() {
            problems.add(
                "cluster.id",
                "must be set to the cluster's UUID, the same on each node",
            );
        }
        let mut ids = BTreeSet::new();
        let mut addresses = BTreeSet::new();
        for (at, member) in self.cluster.initial_members.iter().enumerate() {
            let path = format!("cluster.initial_members[{at}]");
            if member.id == 0 {
                problems.add(format!("{path}.id"), "must be at least 1");
            }
            if !ids.insert(member.id) {
                problems.add(
                    format!("{path}.id"),
                    format!("node {} is listed twice", member.id),
                );
            }
            for (name, address) in [
                ("peer", &member.peer),
                ("client", &member.client),
                ("admin", &member.admin),
            ] {
                if !is_host_port(address) {
                    problems.add(format!("{path}.{name}"), format!("{address:?} is not host:port"));
                } else if !addresses.insert(address.clone()) {
                    problems.add(format!("{path}.{name}"), format!("{address} is used twice"));
                }
            }
        }
        let is_listed = |id: &u64| ids.contains(id);
        if !ids.is_empty() && !is_listed(&self.node.id) && !former_ids(self.node.id).iter().any(is_listed) {
            problems.add(
                "cluster.initial_members",
                format!(
                    "does not list this node ({}); leave the list out on a node that joins later",
                    self.node.id
                ),
            );
        }
    }

    fn validate_listeners(&self, problems: &mut Problems) {
        let mut taken = BTreeSet::new();
        for (field, given, address) in self.listen_addresses() {
            if given.is_none() && self.node.id > 99 {
                problems.add(
                    field,
                    "must be set: default ports exist only for node ids up to 99",
                );
            }
            if address.port() != 0 && !taken.insert(address) {
                problems.add(field, format!("{address} is used twice"));
            }
            let open = !address.ip().is_loopback();
            // The metrics endpoint shows no account data.
            if open && self.tls.is_none() && !self.insecure && field != "listen.metrics" {
                problems.add(
                    field,
                    format!(
                        "{address} is reachable from other machines and there is no [tls] section; configure certificates, \
                         listen on loopback, or start with --insecure if the network itself is trusted"
                    ),
                );
            }
        }
        if let Some(tls) = &self.tls {
            tls.validate(problems);
            if tls.ca.is_none() && (self.cluster.initial_members.len() > 1 || !self.cluster.join.is_empty()) {
                problems.add("tls.ca", "is needed to check the other nodes' certificates");
            }
        }
    }

    fn validate_audit(&self, problems: &mut Problems) {
        let roles = Role::ALL.map(Role::name);
        for (at, role) in self.audit.reads_by.iter().enumerate() {
            if !roles.contains(&role.as_str()) {
                let why = format!("{role:?} is not a role; use {}", roles.join(", "));
                problems.add(format!("audit.reads_by[{at}]"), why);
            }
        }
        for kind in AuditKind::ALL {
            let (days, mib) = self.audit.limits(kind);
            for (unit, value, most) in [("days", days, AUDIT_DAYS_MAX), ("mib", mib, SIZE_SETTING_MIB_MAX)] {
                if !(1..=most).contains(&value) {
                    let field = format!("audit.{}_{unit}", kind.name().to_ascii_lowercase());
                    problems.add(field, format!("must be from 1 to {most}, is {value}"));
                }
            }
        }
    }

    fn validate_numeric_settings(&self, problems: &mut Problems) {
        let raft = &self.raft;
        if raft.heartbeat_ms == 0 {
            problems.add("raft.heartbeat_ms", "must be at least 1");
        }
        if raft.election_timeout_ms_min < raft.heartbeat_ms.saturating_mul(3) {
            problems.add(
                "raft.election_timeout_ms_min",
                "must be at least three times raft.heartbeat_ms, or a single delayed heartbeat unseats the leader",
            );
        }
        if raft.election_timeout_ms_max <= raft.election_timeout_ms_min {
            problems.add(
                "raft.election_timeout_ms_max",
                "must be above raft.election_timeout_ms_min",
            );
        }
        let limits = &self.limits;
        let change_entries = match self.history.change_entries {
            0 => u64::MAX,
            limit => limit,
        };
        let at_least = [
            ("limits.memory_budget_mib", limits.memory_budget_mib, 64),
            (
                "limits.max_in_flight_writes",
                limits.max_in_flight_writes as u64,
                1,
            ),
            ("limits.max_in_flight_reads", limits.max_in_flight_reads as u64, 1),
            ("limits.max_streams", limits.max_streams as u64, 1),
            ("limits.max_watches", limits.max_watches as u64, 1),
            ("limits.max_connections", limits.max_connections as u64, 16),
            (
                "limits.max_message_bytes",
                limits.max_message_bytes as u64,
                512 * 1024,
            ),
            ("limits.import_window", limits.import_window as u64, 1),
            ("limits.scan_budget_rows", limits.scan_budget_rows as u64, 1_000),
            ("limits.clock_offset_ms_max", limits.clock_offset_ms_max, 10),
            ("history.log_entries", self.history.log_entries, 1_000),
            ("history.change_entries", change_entries, 1_000),
        ];
        for (field, value, least) in at_least {
            if value < least {
                problems.add(field, format!("must be at least {least}, is {value}"));
            }
        }
        if limits.worker_threads > WORKER_THREADS_MAX {
            problems.add(
                "limits.worker_threads",
                format!("must be at most {WORKER_THREADS_MAX}; 0: one for each core"),
            );
        }
        if limits.max_message_bytes > 64 * 1024 * 1024 {
            problems.add("limits.max_message_bytes", "must be at most 67108864 (64 MiB)");
        }
        if self.log.level.trim().is_empty() {
            problems.add("log.level", "must be a level such as info, or target=level pairs");
        }
    }

    fn validate_upper_bounds(&self, problems: &mut Problems) {
        let (limits, disk) = (&self.limits, &self.disk);
        for (field, mib) in [
            ("limits.memory_budget_mib", limits.memory_budget_mib),
            ("disk.reserve_mib", disk.reserve_mib),
            ("disk.ballast_mib", disk.ballast_mib),
        ] {
            if mib > SIZE_SETTING_MIB_MAX {
                problems.add(
                    field,
                    format!("must be at most {SIZE_SETTING_MIB_MAX} (16 TiB), is {mib}; the unit is MiB, not bytes"),
                );
            }
        }
        for (field, permits) in [
            ("limits.max_in_flight_writes", limits.max_in_flight_writes),
            ("limits.max_in_flight_reads", limits.max_in_flight_reads),
            ("limits.max_streams", limits.max_streams),
            ("limits.max_watches", limits.max_watches),
        ] {
            if permits > Semaphore::MAX_PERMITS {
                problems.add(
                    field,
                    format!("must be at most {}, is {permits}", Semaphore::MAX_PERMITS),
                );
            }
        }
    }

    fn validate_automation(&self, problems: &mut Problems) {
        let automation = &self.automation;
        for (field, seconds) in [
            (
                "automation.finalize_upgrade_after_s",
                automation.finalize_upgrade_after_s,
            ),
            ("automation.replace_after_s", automation.replace_after_s),
            ("automation.scrub_interval_s", automation.scrub_interval_s),
        ] {
            if seconds > AUTOMATION_SETTING_SECONDS_MAX {
                problems.add(
                    field,
                    format!("must be at most {AUTOMATION_SETTING_SECONDS_MAX} (a year), is {seconds}; the unit is seconds"),
                );
            }
        }
        if (1..REPLACE_AFTER_S_MIN).contains(&automation.replace_after_s) {
            problems.add(
                "automation.replace_after_s",
                format!("must be 0 or at least {REPLACE_AFTER_S_MIN}; a reboot takes some minutes"),
            );
        }
        if automation.voters != 0 && automation.voters.is_multiple_of(2) {
            problems.add(
                "automation.voters",
                "must be 0 or an odd number: four voters survive no more failures than three",
            );
        }
    }

    fn validate_privacy(&self, problems: &mut Problems) {
        if self.erasure.pass_after_s > 86_400 {
            problems.add(
                "erasure.pass_after_s",
                "must be at most 86400, so that erasure compaction ends within three days",
            );
        }
        match &self.erasure.ledger_place {
            None if self.erasure.ledger_key_file.is_some() => problems.add(
                "erasure.ledger_key_file",
                "needs erasure.ledger_place; with [backup], backup.key_file encrypts the ledger",
            ),
            Some(_) if self.backup.is_some() => problems.add(
                "erasure.ledger_place",
                "must not be set with [backup], whose location has the ledger",
            ),
            Some(place) if place.trim().is_empty() => problems.add(
                "erasure.ledger_place",
                "must be a folder or a bucket (s3://BUCKET/PREFIX)",
            ),
            _ => {}
        }
        for (table, source) in [
            ("root_key", &self.root_key),
            ("previous_root_key", &self.previous_root_key),
        ] {
            for (field, why) in source.iter().flat_map(|source| source.problems()) {
                problems.add(format!("{table}.{field}"), why);
            }
        }
        if self.root_key.is_none() && self.previous_root_key.is_some() {
            problems.add("root_key", "must be set if [previous_root_key] is");
        }
    }

    fn validate_backup(&self, problems: &mut Problems) {
        let Some(backup) = &self.backup else { return };
        if backup.place.trim().is_empty() {
            problems.add(
                "backup.place",
                "must be set to a folder or a bucket (s3://BUCKET/PREFIX)",
            );
        }
        for (field, value, range) in [
            (
                "backup.full_interval_hours",
                backup.full_interval_hours,
                0..=87_600,
            ),
            (
                "backup.log_interval_seconds",
                backup.log_interval_seconds,
                1..=3_600,
            ),
            ("backup.keep_days", backup.keep_days, 0..=36_500),
            ("backup.rate_mb_max", backup.rate_mb_max, 1..=100_000),
        ] {
            if !range.contains(&value) {
                let (least, most) = range.into_inner();
                problems.add(field, format!("must be from {least} to {most}, is {value}"));
            }
        }
    }

    fn validate_traces(&self, problems: &mut Problems) {
        let traces = &self.traces;
        let ratio = traces.sampling_ratio;
        if !(0.0..=1.0).contains(&ratio) {
            problems.add(
                "traces.sampling_ratio",
                format!("must be from 0 to 1, is {ratio}"),
            );
        }
        let Some(endpoint) = &traces.endpoint else { return };
        let (scheme, address) = endpoint.split_once("://").unwrap_or_default();
        let is_address = is_host_port(address.trim_end_matches('/')) && !address.contains('@');
        match (scheme, &traces.ca) {
            ("http", None) | ("https", Some(_)) if is_address => {}
            ("http", Some(_)) if is_address => {
                problems.add("traces.ca", "needs a traces.endpoint with https");
            }
            ("https", None) if is_address => {
                problems.add("traces.ca", "is needed to check the collector's certificate");
            }
            // The message does not repeat the text, because it may contain a password.
            _ => problems.add(
                "traces.endpoint",
                "must be http://HOST:PORT or https://HOST:PORT, without a path or a password; the port for OTLP over gRPC \
                 is usually 4317",
            ),
        }
    }
}

#[derive(Default)]
pub(super) struct Problems(Vec<ConfigProblem>);

impl Problems {
    pub(super) fn add(&mut self, field: impl Into<String>, message: impl Into<String>) {
        self.0.push(ConfigProblem {
            field: field.into(),
            message: message.into(),
        });
    }
}

pub(super) fn is_host_port(address: &str) -> bool {
    match address.rsplit_once(':') {
        Some((host, port)) => {
            !host.is_empty()
                && !host.contains(|c: char| c.is_whitespace() || c == '/')
                && port.parse::<u16>().is_ok_and(|port| port != 0)
        }
        None => false,
    }
}

#[cfg(test)]
mod tests {
    use super::super::*;

    fn member(id: NodeId) -> InitialMember {
        InitialMember {
            id,
            peer: format!("127.0.0.1:{}", 7300 + id),
            client: format!("127.0.0.1:{}", 7100 + id),
            admin: format!("127.0.0.1:{}", 7200 + id),
        }
    }

    fn valid_config() -> Config {
        Config {
            node: NodeSection {
                id: 1,
                ..NodeSection::default()
            },
            cluster: ClusterSection {
                id: Uuid::from_u128(7),
                initial_members: vec![member(1), member(2), member(3)],
                ..ClusterSection::default()
            },
            ..Config::default()
        }
    }

    #[test]
    fn the_defaults_need_only_ids() {
        assert_eq!(valid_config().validate(), Ok(()));
        assert_eq!(valid_config().listen_client().to_string(), "127.0.0.1:7101");
        assert_eq!(valid_config().listen_metrics().to_string(), "127.0.0.1:7401");
        let fields: Vec<_> = Config::default()
            .validate()
            .unwrap_err()
            .into_iter()
            .map(|p| p.field)
            .collect();
        assert_eq!(fields, ["node.id", "cluster.id"]);
    }

    type BreakConfig = fn(&mut Config);

    fn tls_without_ca() -> TlsSection {
        TlsSection {
            require_client_cert: true,
            ..TlsSection::new("c".into(), "k".into(), None)
        }
    }

    #[test]
    fn each_mistake_is_named() {
        let table: &[(&str, BreakConfig)] = &[
            ("node.id", |c| {
                c.cluster.initial_members.clear();
                c.node.id = 0;
            }),
            ("node.data_dir", |c| c.node.data_dir = PathBuf::new()),
            ("cluster.id", |c| c.cluster.id = Uuid::nil()),
            ("cluster.initial_members", |c| c.node.id = 9),
            ("cluster.initial_members[1].id", |c| {
                c.cluster.initial_members[1].id = 1;
            }),
            ("cluster.initial_members[2].peer", |c| {
                c.cluster.initial_members[2].peer = "host".into()
            }),
            ("cluster.initial_members[2].client", |c| {
                c.cluster.initial_members[2].client = "127.0.0.1:7101".into()
            }),
            ("listen.client", |c| {
                c.listen.client = Some("0.0.0.0:1".parse().unwrap())
            }),
            ("listen.peer", |c| {
                c.listen.peer = Some("127.0.0.1:7101".parse().unwrap())
            }),
            ("tls.ca", |c| {
                c.cluster.initial_members.truncate(1);
                c.tls = Some(tls_without_ca());
            }),
            ("raft.election_timeout_ms_min", |c| c.raft.heartbeat_ms = 200),
            ("raft.election_timeout_ms_max", |c| {
                c.raft.election_timeout_ms_max = 350
            }),
            ("limits.memory_budget_mib", |c| c.limits.memory_budget_mib = 1),
            // The mistake of giving 512 MiB in bytes.
            ("limits.memory_budget_mib", |c| {
                c.limits.memory_budget_mib = 536_870_912
            }),
            ("disk.reserve_mib", |c| c.disk.reserve_mib = 1 << 30),
            ("disk.ballast_mib", |c| c.disk.ballast_mib = 1 << 28),
            ("limits.max_in_flight_writes", |c| {
                c.limits.max_in_flight_writes = usize::MAX
            }),
            ("limits.max_watches", |c| c.limits.max_watches = usize::MAX),
            ("limits.max_message_bytes", |c| {
                c.limits.max_message_bytes = 1 << 30
            }),
            ("history.log_entries", |c| c.history.log_entries = 0),
            ("log.level", |c| c.log.level = " ".into()),
            ("automation.voters", |c| c.automation.voters = 4),
            ("automation.replace_after_s", |c| c.automation.replace_after_s = 1),
            // The mistake of giving a week in milliseconds.
            ("automation.scrub_interval_s", |c| {
                c.automation.scrub_interval_s = 604_800_000
            }),
        ];
        for (field, spoil) in table {
            let mut config = valid_config();
            spoil(&mut config);
            let fields: Vec<_> = config
                .validate()
                .unwrap_err()
                .into_iter()
                .map(|p| p.field)
                .collect();
            assert_eq!(fields, [*field]);
        }
    }

    #[test]
    fn backups_need_a_place_and_intervals() {
        let mut config = valid_config();
        let mut fields = |backup: BackupSection| -> Vec<String> {
            config.backup = Some(backup);
            let problems = config.validate().err().unwrap_or_default();
            problems.into_iter().map(|problem| problem.field).collect()
        };
        assert_eq!(fields(BackupSection::default()), ["backup.place"]);
        let place = BackupSection {
            place: "/mnt/backups".into(),
            keep_days: 0,
            ..BackupSection::default()
        };
        assert!(fields(place.clone()).is_empty());
        let never = BackupSection {
            full_interval_hours: 87_601,
            log_interval_seconds: 0,
            ..place
        };
        let wrong = ["backup.full_interval_hours", "backup.log_interval_seconds"];
        assert_eq!(fields(never), wrong);
    }

    #[test]
    fn traces_go_to_a_port_for_grpc() {
        let problem = |endpoint: &str, ca: Option<&str>, sampling_ratio: f64| {
            let mut config = valid_config();
            config.traces = TracesSection {
                endpoint: Some(endpoint.into()),
                ca: ca.map(PathBuf::from),
                sampling_ratio,
            };
            let problems = config.validate().err().unwrap_or_default();
            problems.first().map(|problem| problem.field.clone())
        };
        for valid in [
            "http://localhost:4317",
            "http://10.0.0.1:4317/",
            "http://[::1]:4317",
        ] {
            assert_eq!(problem(valid, None, 0.0), None, "{valid}");
        }
        assert_eq!(problem("https://otel.internal:4317", Some("ca.pem"), 0.5), None);
        for invalid in [
            "",
            "localhost:4317",
            "http://localhost",
            "http://localhost:4318/v1/traces",
            "http://user:secret@localhost:4317",
        ] {
            assert_eq!(
                problem(invalid, None, 1.0).as_deref(),
                Some("traces.endpoint"),
                "{invalid}"
            );
        }
        for (endpoint, ca) in [("https://otel:4317", None), ("http://otel:4317", Some("ca.pem"))] {
            assert_eq!(
                problem(endpoint, ca, 1.0).as_deref(),
                Some("traces.ca"),
                "{endpoint}"
            );
        }
        for ratio in [-0.1, 1.1, f64::NAN] {
            let found = problem("http://localhost:4317", None, ratio);
            assert_eq!(found.as_deref(), Some("traces.sampling_ratio"), "{ratio}");
        }
    }

    #[test]
    fn open_ports_need_tls_or_the_insecure_setting() {
        let mut config = valid_config();
        config.listen.client = Some("10.0.0.1:7101".parse().unwrap());
        config.listen.metrics = Some("10.0.0.1:7401".parse().unwrap());
        assert_eq!(config.validate().unwrap_err().len(), 1);
        config.insecure = true;
        assert_eq!(config.validate(), Ok(()));
        config.insecure = false;
        config.tls = Some(TlsSection::new("c".into(), "k".into(), Some("a".into())));
        assert_eq!(config.validate(), Ok(()));
    }

    #[test]
    fn the_audit_log_needs_known_roles_and_room() {
        let mut config = Config::default();
        config.audit.reads_by.push("helpdesk".into());
        config.audit.credential_read_mib = 0;
        config.audit.act_days = 400 * 86_400;
        let problems = config.validate().unwrap_err().into_iter();
        let fields: Vec<String> = problems
            .map(|problem| problem.field)
            .filter(|field| field.starts_with("audit."))
            .collect();
        assert_eq!(
            fields,
            ["audit.reads_by[1]", "audit.act_days", "audit.credential_read_mib"]
        );
    }
}
