//! The steps `dormant-sessions` and `short-lives`, and the check that expiry keeps up with a load.

use std::time::Duration;

use anyhow::{Result, ensure};
use holdfast_bench::{Measurement, Options, Workload};

use super::Turn;
use crate::sample::Figure;

/// Holdfast looks for expired sessions this often, so that many seconds of them may wait.
const SWEEP: Duration = Duration::from_secs(5);

impl Turn<'_> {
    pub(super) fn dormant_sessions(&mut self) -> Result<()> {
        let accounts = self.accounts_for(Workload::Day)?;
        let options = Options {
            clients: 256,
            batch: 16,
            session_lifetime: Some(Duration::MAX),
            ..self.options(accounts, 1)
        };
        self.create(options, None)?;
        self.cluster.dormant_sessions = accounts;
        Ok(())
    }

    pub(super) fn shorten_lives(&mut self, lifetime: Duration) -> Result<()> {
        ensure!(
            self.cluster.logged_in > 0,
            "`short-lives` needs the step `first-logins`"
        );
        self.cluster.session_lifetime = Some(lifetime);
        let site = &self.cluster.site;
        site.system.shorten_lives(site, lifetime)
    }

    /// Reports how many of the `stored` sessions had ended with a load. Fails if they have piled
    /// up, because the store has then put off a part of the load's work.
    pub(super) fn judge_expiry(&mut self, row: &str, load: &Measurement, stored: Option<u64>) -> Result<()> {
        let Some((live, stored)) = load.live_sessions.zip(stored) else {
            return Ok(());
        };
        let expired = stored.saturating_sub(self.cluster.dormant_sessions + live);
        self.report(row, &[(Figure::ExpiredRows, expired as f64)])?;
        let lifetime = self.cluster.session_lifetime.unwrap_or(Duration::MAX);
        ensure!(
            expired as f64 <= live as f64 * (0.25 + SWEEP.div_duration_f64(lifetime)),
            "expired rows pile up: there are {expired}, beside {live} sessions of the load"
        );
        Ok(())
    }
}
