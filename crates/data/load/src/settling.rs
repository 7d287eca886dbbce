//! Ingests the staged tables, and determines each line's result in input order.

use std::sync::Arc;

use holdfast_accounts::Versioned;
use holdfast_client::v1;
use holdfast_storage::engine::View;
use holdfast_storage::schema::{inhabited, usage};
use holdfast_types::{Family, Payer, Realm, Usage};

use crate::comparing::Collisions;
use crate::journal::{self, Entry};
use crate::load::Load;
use crate::reading::realm_in;
use crate::spill::JOURNAL;
use crate::workers::in_order;
use crate::{Error, Result, Stage};

/// The state after the lines so far.
pub(crate) struct Settling<'l> {
    load: &'l Load<'l>,
    collisions: Collisions,
    realm: Arc<Versioned<Realm>>,
    usage: Usage,
    has_account: bool,
}

impl Load<'_> {
    /// Runs the stages after `reading`. `each` must ask for the [result](Settling::result) of every
    /// line, but may skip a line that duplicates the account of an earlier one.
    pub(crate) fn settle(&self, mut each: impl FnMut(&mut Settling<'_>, Entry) -> Result<()>) -> Result<()> {
        let collisions = self.compare()?;
        let tables = self.sort(&collisions.deferred)?;
        let (order, staging) = (self.order, self.order.engine.staging());
        order
            .observer
            .begin(Stage::Settling, 0, Some(self.spill.bytes(JOURNAL)));
        // Discard whatever an interrupted run wrote in this stage.
        for family in Family::STATE {
            order.runtime.block_on(staging.clear(family))?;
        }
        order.runtime.block_on(staging.ingest(&tables))?;
        let founding = self.checkpoint.lock().founding.clone();
        order.engine.write(founding.batch())?;
        let mut settling = Settling {
            load: self,
            collisions,
            realm: realm_in(&founding, founding.realm, None)?,
            usage: Usage::default(),
            has_account: !tables.is_empty(),
        };
        let threads = order.limits.sorters();
        in_order(
            threads,
            4 * threads,
            self.spill.pairs(JOURNAL)?,
            |(_, packed)| Ok((packed.len(), journal::unpack(&packed)?)),
            |(bytes, entries)| {
                order.observer.advance(bytes as u64);
                entries
                    .into_iter()
                    .try_for_each(|entry| each(&mut settling, entry))
            },
        )?;
        settling.end()
    }
}

impl Settling<'_> {
    /// Whether another line has touched the same account or claim.
    pub(crate) fn collides(&self, line: &Entry) -> bool {
        self.collisions.deferred.has(line.index) || self.collisions.first.has(line.index)
    }

    /// The result of a line. A deferred line is evaluated and written now. `None`: the line has no
    /// item.
    pub(crate) fn result(&mut self, line: Entry) -> Result<Option<v1::ImportItemResult>> {
        if line.result.is_some() && !self.collisions.deferred.has(line.index) {
            self.usage = self.usage + line.growth();
            return Ok(line.result);
        }
        let Some(item) = line.decode_item()? else {
            return Ok(None);
        };
        let view: Arc<dyn View> = self.load.order.engine.view().into();
        // Reread the realm, because an identifier in an older canonical form changes the realm's
        // row.
        self.realm = realm_in(&*view, self.realm.value.number, Some(&self.realm))?;
        let verdict = self.load.judge.decide(view, &self.realm, item)?;
        self.usage = self.usage + verdict.growth;
        if !verdict.writes.is_empty() {
            self.has_account = true;
            self.load
                .write(self.load.judge.stamp(line.index), &verdict.writes)?;
        }
        Ok(Some(verdict.result))
    }

    fn end(self) -> Result<()> {
        // Refuse to create an empty cluster, in which anyone could register the existing users'
        // addresses.
        if !self.has_account {
            return self.load.give_up().and(Err(Error::NoAccount));
        }
        let (realm, bytes) = (&self.realm.value, self.usage.bytes().unsigned_abs());
        if (1..bytes).contains(&realm.config.share.stored_bytes_max) {
            self.load.order.observer.say(&format!(
                "warning: the realm has {bytes} bytes, which is more than its share, so it refuses new data"
            ));
        }
        self.load.write(
            self.load.judge.stamp(0),
            &[
                inhabited::write(realm.number),
                usage::write(realm.number, &Payer::Realm, self.usage),
            ],
        )
    }
}
