//! Loads a file or a stream. Parsing and reporting use the same code as an import.

mod digest;

use std::time::SystemTime;

use bytes::Buf;
use holdfast_client::v1;
use holdfast_formats::providers::{ColumnMeanings, Mapping};
use holdfast_formats::read::{Records, UnparsedRecord};
use holdfast_import::lines::ConversionSettings;
use holdfast_import::survey::{self, Claim};
use holdfast_import::{
    Input, InputOptions, PendingRecord, Report, ReportDisplay, SavedProgress, Summary, saved_id,
};
use holdfast_wire::convert::realms;
use parking_lot::Mutex;

use self::digest::{DigestCheckingReader, InputDigest, InputPrefix};
use crate::load::{Load, LoadDirectory, ResumeParameters};
use crate::reading::{Batch, Line};
use crate::sorter::Sorter;
use crate::{Error, LoadParams, Result, Stage, blocks};

/// A batch is closed once the text of its records reaches this size.
const BATCH_BYTES: usize = 256 << 10;

/// Loads a file, or resumes its load. With `shows_columns`, the guessed meaning of each column is
/// shown on `screen`.
pub fn from_file(
    params: &LoadParams,
    input_options: &InputOptions,
    screen: Box<dyn ReportDisplay>,
    shows_columns: bool,
) -> Result<Summary> {
    let directory = LoadDirectory::open(params)?;
    let file = input_options.file.metadata().ok().filter(|file| file.is_file());
    if let Some(file) = file.filter(|_| input_options.foreign.is_given()) {
        // Report the stage now, because `Input::open` already checks the file's encoding and
        // content.
        params.observer.begin(Stage::Surveying, 0, Some(file.len()));
    }
    let mut input = Input::open(input_options.clone(), Some(realms::to_message(&params.realm)))?;
    let options = v1::ImportOptions {
        mode: v1::ImportMode::from(input_options.mode).into(),
        restore: input_options.restore,
        ..v1::ImportOptions::default()
    };
    let written = size_and_mtime(input_options, &input);
    let load = directory.begin(
        resume_parameters(input_options, &input)?,
        options,
        input.source.bytes(),
    )?;
    load.finish(|| {
        let import_id = load.evaluator.options.import_id;
        let saved = SavedProgress::open(import_id, &[]);
        let mut report = Report::new(import_id, input.unit(), input_options.rejects.clone(), saved, screen)
            .with_mode(input_options.mode);
        report.begin(0)?;
        match input_options.rejects.as_ref().map(|list| list.canonicalize()) {
            None => params
                .observer
                .say("without --rejects FILE, only the first rejected lines are listed"),
            Some(Ok(list)) if list.starts_with(params.folder.canonicalize()?) => {
                return Err(holdfast_formats::Error::invalid(
                    "--rejects names a file in the folder that the load deletes",
                )
                .into());
            }
            Some(_) => {}
        }
        let claims = Sorter::new(&params.folder, 4 * params.limits.sort_bytes);
        let observer = &params.observer;
        input.survey(claims, &|text| observer.say(text), &|bytes| observer.advance(bytes))?;
        let conversion = input.conversion_settings(None);
        read_file(&load, &input, &conversion, |meanings| {
            report.set_column_meanings(meanings, shows_columns)
        })?;
        // The file may have been written to during the load, for example by an unfinished copy.
        if size_and_mtime(input_options, &input) != written {
            let why = format!(
                "{} was changed or removed during the load, so no cluster was made",
                input_options.file.display()
            );
            return Err(holdfast_formats::Error::invalid(why)
                .hint("if its content is the same, run the command again; otherwise empty the data directory first")
                .into());
        }
        if let Some(mapping) = input.origin.mapping() {
            discard_load_if_mapped_field_unseen(&load, mapping)?;
        }
        finish_and_report_lines(&load, &conversion, &mut report)?;
        report.finish(false, |_, _| Ok(()))
    })
}

/// The size and modification time of the file. `None` for a stream, or if the file is gone.
fn size_and_mtime(input_options: &InputOptions, input: &Input) -> Option<(u64, SystemTime)> {
    let metadata = input.source.bytes().and(input_options.file.metadata().ok())?;
    Some((metadata.len(), metadata.modified().ok()?))
}

fn resume_parameters(input_options: &InputOptions, input: &Input) -> Result<ResumeParameters> {
    let content = input
        .source
        .bytes()
        .map(|_| saved_id::hash_file_prefix(&input_options.file, u64::MAX))
        .transpose()?;
    let foreign = (
        input_options.foreign.resume_fingerprint(input.origin.mapping()),
        input_options.foreign.has_credentials(),
    );
    let facts = [
        ("the input", format!("{content:?}")),
        (
            "--mode, --restore or --encoding",
            format!(
                "{:?}",
                (input_options.mode, input_options.restore, input_options.encoding)
            ),
        ),
        (
            "the mapping or another option for files of other programs",
            format!("{foreign:?}"),
        ),
    ];
    Ok(facts.map(|(name, fact)| (name.to_owned(), fact)).into())
}

fn read_file(
    load: &Load<'_>,
    input: &Input,
    conversion: &ConversionSettings,
    show: impl FnOnce(ColumnMeanings),
) -> Result<()> {
    let bookmark = load.checkpoint.lock().read.bookmark.clone();
    let earlier =
        bookmark.map(|bookmark| blocks::decode::<(u64, InputPrefix)>(&bookmark).map(|(read, _)| read));
    let (found, seen) = earlier.transpose()?.unzip();
    let (mut found, digest) = (found.unwrap_or(0), InputDigest::new(seen));
    let read_rest = || {
        let mut records =
            input.open_records_with_filter(|bytes| Box::new(DigestCheckingReader(bytes, digest.clone())))?;
        if let Some(meanings) = records.column_meanings() {
            show(meanings);
        }
        skip_records(&mut records, found, input.origin.mapping())?;
        let (parser, has_item_numbers, lines) = (
            records.parser(),
            records.has_item_numbers(),
            load.params.limits.batch_lines,
        );
        let batches = std::iter::from_fn(|| next_batch(&mut records, lines, &mut found, &digest).transpose());
        load.evaluate_input(input.source.bytes(), batches, |batch| {
            let records = batch.into_iter().filter_map(|found| parser.parse(found));
            let lines = records.map(|record| {
                let (pending, item) = conversion.convert(record, &parser, has_item_numbers)?;
                let note = [&blocks::encode(&pending)[..], &pending.text].concat();
                Ok(Line {
                    index: pending.index,
                    item,
                    note,
                })
            });
            lines.collect()
        })
    };
    read_rest().map_err(|error| match digest.lock().differs {
        true => Error::Changed("the input".into()),
        false => error,
    })
}

/// Skips the records that an interrupted run has read. They are parsed until every field of the
/// mapping has occurred, so that `discard_load_if_mapped_field_unseen` does not report one as
/// missing.
fn skip_records(records: &mut Records, count: u64, mut mapping: Option<&Mapping>) -> Result<()> {
    for _ in 0..count {
        let found = records
            .next_unparsed_record()?
            .ok_or_else(|| Error::Changed("the input".into()))?;
        mapping = mapping.filter(|mapping| !mapping.unseen_mapped_fields().is_empty());
        if mapping.is_some() {
            records.parser().parse(found);
        }
    }
    Ok(())
}

fn next_batch(
    records: &mut Records,
    lines_max: usize,
    found: &mut u64,
    digest: &Mutex<InputDigest>,
) -> Result<Option<Batch<Vec<UnparsedRecord>>>> {
    let (mut lines, mut bytes) = (Vec::with_capacity(lines_max), 0);
    while lines.len() < lines_max
        && bytes < BATCH_BYTES
        && let Some(next) = records.next_unparsed_record()?
    {
        bytes += next.bytes();
        lines.push(next);
    }
    *found += lines.len() as u64;
    let bookmark = blocks::encode(&(*found, digest.lock().prefix()));
    Ok((!lines.is_empty()).then(|| Batch {
        lines,
        units: records.bytes_read(),
        bookmark,
        is_unverified: digest.lock().earlier.is_some(),
    }))
}

/// Fails if the mapping names a field that no record has. For a stream, that is known only at its
/// end. If the name of a ban field were mistyped, banned users could log in.
fn discard_load_if_mapped_field_unseen(load: &Load<'_>, mapping: &Mapping) -> Result<()> {
    survey::require_mapped_fields_seen(mapping)
        .or_else(|error| load.discard_progress().and(Err(error.into())))
}

fn finish_and_report_lines(
    load: &Load<'_>,
    conversion: &ConversionSettings,
    report: &mut Report,
) -> Result<()> {
    let mut repeats = conversion.duplicate_user_checker();
    load.run_final_stages(|settling, line| {
        let (mut pending, text) = blocks::decode::<PendingRecord>(&line.note)?;
        pending.text = text.to_vec();
        if settling.line_collides(&line) {
            (pending, _) = repeats((pending, line.decode_item()?));
        }
        let result = if pending.is_unparsable() {
            None
        } else {
            settling.line_result(line)?
        };
        report.add_record(pending);
        Ok(match result {
            Some(result) => report.add_result(result),
            None => report.take_failure().map_or(Ok(()), Err),
        }?)
    })
}

impl survey::ClaimSorter for Sorter {
    fn add(&mut self, claim: Claim) -> Result<(), holdfast_formats::Error> {
        self.add(claim.map(u64::to_be_bytes).as_flattened(), b"")
            .map_err(holdfast_formats::Error::internal)
    }

    fn visit(self, mut each: impl FnMut(Claim)) -> Result<(), holdfast_formats::Error> {
        let visited = self.visit(|(mut claim, _)| {
            each(std::array::from_fn(|_| claim.get_u64()));
            Ok(())
        });
        visited.map_err(holdfast_formats::Error::internal)
    }
}
