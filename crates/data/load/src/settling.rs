//! Ingests the staged tables, and determines each line's result in input order.

use std::sync::Arc;

use holdfast_accounts::Versioned;
use holdfast_client::v1;
use holdfast_storage::engine::View;
use holdfast_storage::schema::{inhabited, usage};
use holdfast_types::{Family, Realm, Usage, UsageOwner};

use crate::comparing::CollidingLines;
use crate::journal::{self, Entry};
use crate::load::Load;
use crate::reading::read_realm;
use crate::spill::JOURNAL_FILE_NUMBER;
use crate::workers::map_in_order;
use crate::{Error, Result, Stage};

/// The state of the last stage, which reports each line's result in input order.
pub(crate) struct LineResultStage<'l> {
    load: &'l Load<'l>,
    collisions: CollidingLines,
    realm: Arc<Versioned<Realm>>,
    usage: Usage,
    has_account: bool,
}

impl Load<'_> {
    /// Runs the stages after `reading`, and calls `each` for every line in order. `each` must call
    /// [`LineResultStage::line_result`], unless the line duplicates an earlier line's account.
    pub(crate) fn run_final_stages(
        &self,
        mut each: impl FnMut(&mut LineResultStage<'_>, Entry) -> Result<()>,
    ) -> Result<()> {
        let collisions = self.find_collisions()?;
        let tables = self.sort_row_files(&collisions.deferred)?;
        let (params, staging) = (self.params, self.params.engine.staging());
        params.observer.begin(
            Stage::Settling,
            0,
            Some(self.spill.file_size(JOURNAL_FILE_NUMBER)),
        );
        // Discard whatever an interrupted run wrote in this stage.
        for family in Family::STATE {
            params.runtime.block_on(staging.clear(family))?;
        }
        params.runtime.block_on(staging.ingest(&tables))?;
        let initial_state = self.checkpoint.lock().initial_state.clone();
        params.engine.write(initial_state.to_write_batch())?;
        let mut settling = LineResultStage {
            load: self,
            collisions,
            realm: read_realm(&initial_state, initial_state.realm, None)?,
            usage: Usage::default(),
            has_account: !tables.is_empty(),
        };
        let threads = params.limits.sort_threads();
        map_in_order(
            threads,
            4 * threads,
            self.spill.pairs(JOURNAL_FILE_NUMBER)?,
            |(_, packed)| Ok((packed.len(), journal::decompress_entries(&packed)?)),
            |(bytes, entries)| {
                params.observer.advance(bytes as u64);
                entries
                    .into_iter()
                    .try_for_each(|entry| each(&mut settling, entry))
            },
        )?;
        settling.write_realm_usage()
    }
}

impl LineResultStage<'_> {
    /// Whether another input line accesses the same account or unique identifier.
    pub(crate) fn line_collides(&self, line: &Entry) -> bool {
        self.collisions.deferred.contains(line.index) || self.collisions.first.contains(line.index)
    }

    /// The result of a line. A deferred line is evaluated and written now. `None`: the line has no
    /// item.
    pub(crate) fn line_result(&mut self, line: Entry) -> Result<Option<v1::ImportItemResult>> {
        if line.result.is_some() && !self.collisions.deferred.contains(line.index) {
            self.usage = self.usage + line.usage_growth();
            return Ok(line.result);
        }
        let Some(item) = line.decode_item()? else {
            return Ok(None);
        };
        let view: Arc<dyn View> = self.load.params.engine.view().into();
        // Reread the realm, because importing an identifier in an older canonical form updates the
        // realm's row.
        self.realm = read_realm(&*view, self.realm.value.number, Some(&self.realm))?;
        let outcome = self.load.evaluator.evaluate_item(view, &self.realm, item)?;
        self.usage = self.usage + outcome.growth;
        if !outcome.writes.is_empty() {
            self.has_account = true;
            self.load
                .write_rows(self.load.evaluator.stamp_for_line(line.index), &outcome.writes)?;
        }
        Ok(Some(outcome.result))
    }

    fn write_realm_usage(self) -> Result<()> {
        // Refuse to create an empty cluster, in which anyone could register the existing users'
        // addresses.
        if !self.has_account {
            return self.load.discard_progress().and(Err(Error::NoAccount));
        }
        let (realm, bytes) = (&self.realm.value, self.usage.bytes().unsigned_abs());
        if (1..bytes).contains(&realm.config.share.stored_bytes_max) {
            self.load.params.observer.say(&format!(
                "warning: the realm has {bytes} bytes, which is more than its quota, so it refuses new data"
            ));
        }
        self.load.write_rows(
            self.load.evaluator.stamp_for_line(0),
            &[
                inhabited::write(realm.number),
                usage::write(realm.number, &UsageOwner::Realm, self.usage),
            ],
        )
    }
}
