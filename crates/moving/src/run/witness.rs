//! Notices a cluster that has gone back in time, as after a start from a disk's snapshot.
//!
//! Such a cluster lacks changes that have left the queue. The source notes the last of them, as an
//! account's name and revision. Only the move changes accounts, so that revision does not return.

use holdfast_client::v1;
use holdfast_sinks::Trouble;

use crate::Attempt;
use crate::importer::Results;
use crate::session::Session;
use crate::state::State;

impl Session<'_> {
    /// Notes the last change among these results.
    pub(super) async fn note_witness(&self, state: &State, results: &Results) -> Attempt<()> {
        let last = results
            .values()
            .filter(|result| result.code == 0)
            .max_by_key(|result| result.index);
        if let Some(last) = last.filter(|_| state.witness.is_some()) {
            let sql = "UPDATE holdfast_move.state SET witness = $1 || target";
            self.db
                .execute(sql, &[&format!("{} {} ", last.name, last.revision)])
                .await?;
        }
        Ok(())
    }

    /// Voids the verification if the cluster lacks that change.
    pub(super) async fn check_witness(&self, state: &State) -> Attempt<()> {
        let Some((name, revision)) = witness(state) else {
            return Ok(());
        };
        let request = v1::GetAccountRequest {
            name: name.to_owned(),
            ..v1::GetAccountRequest::default()
        };
        let is_there = match Box::pin(self.of.client.get_account(request, &self.of.call)).await {
            Ok(found) => found.account.is_some_and(|account| account.revision >= revision),
            Err(error) if error.reason == "ACCOUNT_NOT_FOUND" => false,
            Err(error) if error.reason == "ACCOUNT_PURGED" => true,
            Err(error) => return Err(error.into()),
        };
        if is_there {
            return Ok(());
        }
        let sql =
            "UPDATE holdfast_move.state SET witness = '', verified_with = NULL, readings = readings + 1";
        self.db.batch_execute(sql).await?;
        Err(Trouble::Passing("Holdfast lacks changes that it has had, as after a start from a copy of its disk; run `holdfast move verify --repair`".to_owned()))
    }
}

/// The name and the revision, unless they are those of an earlier cluster.
fn witness(state: &State) -> Option<(&str, u64)> {
    let noted = state.witness.as_ref()?.strip_suffix(state.target.as_ref()?)?;
    let (name, revision) = noted.trim_end().split_once(' ')?;
    Some((name, revision.parse().ok()?))
}
