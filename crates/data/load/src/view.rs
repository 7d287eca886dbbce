//! The initial load of a migration from PostgreSQL (a *move*). Each user is converted as the mirror
//! would convert it.

use holdfast_client::v1;
use holdfast_import::Summary;
use holdfast_moving::{Loader, Move};
use holdfast_types::{Mirror, thousands};
use holdfast_wire::convert::realms;
use serde_json::json;

use crate::evaluator::CALLER;
use crate::load::{Load, LoadDirectory};
use crate::reading::{Batch, Line};
use crate::{LoadParams, Result, blocks};

/// The approximate size of one user in an input file. It converts a view's user count to an input
/// size.
const ESTIMATED_BYTES_PER_USER: u64 = 700;
/// The number of users with load problems that are added to the migration's queue at once.
const QUEUE_BATCH_USERS: usize = 2_000;

/// Bulk-loads the PostgreSQL view of a move, or resumes that load. `confirm` is empty, or the
/// realm's ID to confirm that this cluster replaces the move's current target.
pub fn from_view(mut params: LoadParams, moving: &Move, confirm: &str) -> Result<Summary> {
    let (runtime, generation) = (params.runtime.clone(), params.realm.revision);
    let cluster = params.cluster.cluster_id.to_string();
    let loader = runtime.block_on(moving.loader(&realms::to_message(&params.realm), &cluster))?;
    params.realm.config.mirror = Some(Mirror {
        source: loader.source.clone(),
        caller: CALLER.to_owned(),
        is_switched: false,
        generation,
    });
    let options = v1::ImportOptions {
        mode: v1::ImportMode::Mirror.into(),
        mirror_generation: generation,
        ..v1::ImportOptions::default()
    };
    let load = LoadDirectory::open(&params)?.begin(
        loader.facts.clone(),
        options,
        Some(loader.estimate * ESTIMATED_BYTES_PER_USER),
    )?;
    let id = load.evaluator.options.import_id.to_string();
    match load.checkpoint.lock().read.bookmark {
        None => runtime.block_on(loader.begin_load(&id, confirm))?,
        Some(_) => runtime.block_on(loader.require_no_takeover_since_load(&id))?,
    }
    load.finish(|| {
        read_view(&load, &loader)?;
        let (users, queued) = queue_failed_users(&load, &loader)?;
        runtime.block_on(loader.mark_copy_complete(&id, users))?;
        Ok(Summary {
            document: json!({ "users": users, "queued": queued }),
            text: format!(
                "users: {}; queued for `holdfast move run` because of a problem: {}",
                thousands(users),
                thousands(queued)
            ),
            rejected: 0,
        })
    })
}

fn read_view(load: &Load<'_>, loader: &Loader<'_>) -> Result<()> {
    let read = load.checkpoint.lock().read.clone();
    // The paging position: `None` is the end of the view, and `Some(None)` its beginning.
    let mut after: Option<Option<String>> = match &read.bookmark {
        Some(bookmark) => blocks::decode(bookmark)?.0,
        None => Some(None),
    };
    let mut units = read.units;
    let pages = std::iter::from_fn(|| {
        let page = load
            .params
            .runtime
            .block_on(loader.read_page(after.take()?.as_deref()));
        Some(page.map_err(Into::into).map(|(rows, last)| {
            let before = units;
            (after, units) = (last.map(Some), units + rows.count());
            Batch {
                lines: (before, rows),
                units,
                bookmark: blocks::encode(&after),
                is_unverified: false,
            }
        }))
    });
    load.evaluate_input(Some(loader.estimate), pages, |(before, rows)| {
        let lines = (before + 1..)
            .zip(loader.import_items(rows))
            .map(|(index, (item, has_problem))| Line {
                index,
                note: blocks::encode(&(&item.account_id, has_problem)),
                item: Some(v1::ImportItem { index, ..item }),
            });
        Ok(lines.collect())
    })
}

/// Queues the users that were rejected or lost data in the load, so that the live migration imports
/// them again. Returns the total number of users, and the number queued.
fn queue_failed_users(load: &Load<'_>, loader: &Loader<'_>) -> Result<(u64, u64)> {
    let queue = |ids: Vec<String>| load.params.runtime.block_on(loader.queue_users(&ids));
    let (mut users, mut queued, mut waiting) = (0, 0, Vec::new());
    load.run_final_stages(|settling, line| {
        let ((id, has_problem), _) = blocks::decode::<(String, bool)>(&line.note)?;
        users += 1;
        if settling.line_result(line)?.is_none_or(|result| result.code != 0) || has_problem {
            queued += 1;
            waiting.push(id);
        }
        if waiting.len() >= QUEUE_BATCH_USERS {
            queue(std::mem::take(&mut waiting))?;
        }
        Ok(())
    })?;
    queue(waiting)?;
    Ok((users, queued))
}
