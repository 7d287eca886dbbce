//! The list of the rows that hold something which their account never got.
//!
//! Such a row is unreadable, or the source has marked it as deleted or hidden it. It may have a
//! ban, a password or a withdrawal that Holdfast does not know, and putting any change back could
//! remove that. So the changes of its account are [withheld](crate::withheld).
//!
//! While the source takes the writes, `run` lists the rows that it copies, and `verify` all others.
//! After the switch, no change of a row's mark or account ends its protection. It ends once the row
//! is gone or equal to its account, or a person has [settled](crate::settle) it.

use std::collections::{BTreeMap, BTreeSet};

use tokio_postgres::{Client, Row};

use crate::hidden::{self, Part};
use crate::problems::{DIFFERS, Problem};
use crate::released::{self, Setup};
use crate::session::Session;
use crate::state::State;
use crate::view::{User, Users};
use crate::{Attempt, queue};

/// Why a row is protected.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Reason {
    /// It was marked or hidden, and `run` has not seen its account live since.
    Marked,
    /// Its account has got a restriction in place of its data.
    Unread,
    /// Its account has all of its data, but has got that restriction from another.
    Inherited,
}

impl Reason {
    const ALL: [Reason; 3] = [Reason::Marked, Reason::Unread, Reason::Inherited];

    fn name(self) -> &'static str {
        match self {
            Reason::Marked => "marked",
            Reason::Unread => "unread",
            Reason::Inherited => "inherited",
        }
    }
}

/// An entry of the list.
#[derive(Clone, Copy)]
pub(crate) struct Listed {
    pub(crate) reason: Reason,
    /// The revision of its account after which changes pass.
    pub(crate) settled: Option<u64>,
}

pub(crate) type Protected = BTreeMap<String, Listed>;

/// Those of the users that are protected.
pub(crate) async fn among(db: &Client, ids: &[String]) -> Attempt<Protected> {
    let sql =
        "SELECT user_id, reason, settled_revision FROM holdfast_move.protected WHERE user_id = ANY ($1)";
    let listed = |row: &Row| Listed {
        reason: (Reason::ALL
            .into_iter()
            .find(|one| one.name() == row.get::<_, &str>(1)))
        .unwrap_or(Reason::Marked),
        settled: row.get::<_, Option<i64>>(2).map(i64::unsigned_abs),
    };
    let rows = db.query(sql, &[&ids]).await?;
    Ok(rows.iter().map(|row| (row.get(0), listed(row))).collect())
}

/// Lists some users with these reasons, and removes the `others`.
pub(crate) async fn change(db: &Client, listed: &BTreeMap<String, Reason>, others: &[String]) -> Attempt<()> {
    let sql = "WITH removed AS (DELETE FROM holdfast_move.protected WHERE user_id = ANY ($3) AND user_id <> ALL ($1))
               INSERT INTO holdfast_move.protected (user_id, reason) SELECT * FROM unnest($1::text[], $2::text[])
               ON CONFLICT (user_id) DO UPDATE SET reason = excluded.reason";
    let (ids, reasons): (Vec<_>, Vec<_>) = listed.iter().map(|(id, reason)| (id, reason.name())).unzip();
    Ok(db.execute(sql, &[&ids, &reasons, &others]).await.map(drop)?)
}

/// Follows what `run` has `found` when it wrote or compared the accounts of these users. Hidden
/// users must be [marked](hidden::mark).
pub(crate) async fn update(db: &Client, users: &Users, found: &[Problem], is_switched: bool) -> Attempt<()> {
    if users.is_empty() || Setup::of(db).await? != Setup::Current {
        return Ok(());
    }
    let found: BTreeMap<&String, &Problem> = found.iter().map(|one| (&one.user_id, one)).collect();
    let (mut added, mut removed) = (BTreeMap::new(), Vec::new());
    for (id, user) in users {
        let problem = found.get(id);
        if user.is_marked() || problem.is_some_and(|one| one.is_unread()) {
            // After the switch, `put_back` has marked or spoiled the rows that are not listed.
            let reason = if user.is_marked() {
                Reason::Marked
            } else {
                Reason::Unread
            };
            added.extend((!is_switched).then(|| (id.clone(), reason)));
        } else if !user.has_row() || problem.is_none_or(|one| one.kind != DIFFERS) {
            removed.push(id.clone());
        }
    }
    change(db, &added, &removed).await
}

impl Session<'_> {
    /// Lists the users of a page that are marked or unreadable, unless the phase is over.
    pub(crate) async fn protect_page(&self, db: &Client, page: &Users, epoch: i64) -> Attempt<()> {
        let ids = page.keys().filter(|id| !matches!(page[*id], User::Present(_)));
        self.protect(db, ids.cloned().collect(), epoch).await
    }

    /// The same for all hidden users.
    pub(crate) async fn protect_hidden(&self, epoch: i64) -> Attempt<()> {
        for part in Part::all(self.db).await? {
            let lacking = self.view.lacking(self.db, part.ids(self.db).await?).await?;
            self.protect(self.db, lacking, epoch).await?;
        }
        Ok(())
    }

    async fn protect(&self, db: &Client, ids: BTreeSet<String>, epoch: i64) -> Attempt<()> {
        if ids.is_empty() {
            return Ok(());
        }
        let sql = "INSERT INTO holdfast_move.protected (user_id)
                   SELECT unnest($1::text[]) FROM holdfast_move.state WHERE epoch = $2
                   ON CONFLICT DO NOTHING RETURNING user_id";
        let new = db.query(sql, &[&Vec::from_iter(ids), &epoch]).await?;
        // `run` may have handled a later change of a row before the row was listed.
        let new = new.iter().map(|row| row.get(0)).collect();
        let mut users = Box::pin(self.view.users(db, &new)).await?;
        hidden::mark(db, &mut users).await?;
        users.retain(|_, user| !user.is_marked());
        queue::add(db, &Vec::from_iter(users.into_keys()), true).await
    }

    /// Fills the list if no switch has left it complete: a standby has missed that, or the setup
    /// was that of an earlier release. It must come before any change is put back.
    pub(crate) async fn complete_list(&self, state: &State) -> Attempt<()> {
        let Session { db, of, view, .. } = self;
        if state.is_listed != Some(false) {
            return Ok(());
        }
        (of.notify)("looking for rows that their accounts never got; changes wait until then");
        let mut next = Some(None);
        while let Some(after) = next {
            let (rows, last) = view.paced_rows(db, after.as_deref()).await?;
            let page = view.converted(rows).await?;
            self.protect_page(db, &page, state.epoch).await?;
            next = last.map(Some);
        }
        self.protect_hidden(state.epoch).await?;
        released::correct_list(db).await?;
        declare_complete(db, state).await
    }
}

/// Stores that the list is complete, unless the phase is over. Lifting the fence takes that back.
pub(crate) async fn declare_complete(db: &Client, state: &State) -> Attempt<()> {
    let sql = "UPDATE holdfast_move.state SET is_listed = true WHERE epoch = $1";
    Ok(db.execute(sql, &[&state.epoch]).await.map(drop)?)
}
