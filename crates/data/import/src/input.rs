//! Opens the file or stream to import. Input that does not suit the options is refused before
//! anything is written.

use std::io::Read;
use std::path::PathBuf;

use holdfast_client::v1;
use holdfast_formats::Error;
use holdfast_formats::json::ServerFields;
use holdfast_formats::providers::{ColumnMeanings, Mapping, Origin};
use holdfast_formats::read::Records;
use holdfast_formats::text::{self, NamedEncoding};

use crate::dry_run::ItemValidator;
use crate::lines::ConversionSettings;
use crate::rejects::ensure_safe_to_overwrite;
use crate::source::{Source, ensure_different_files};
use crate::survey::{ClaimSorter, SurveyResults};
use crate::{EditArgs, Mode, SourceFormatArgs};

/// The input file, and the options for reading it.
#[derive(Debug, Clone, Default)]
#[expect(missing_docs, reason = "the options of `holdfast import` describe the fields")]
pub struct InputOptions {
    pub file: PathBuf,
    pub encoding: Option<NamedEncoding>,
    pub mode: Mode,
    pub replace: bool,
    pub restore: bool,
    pub rejects: Option<PathBuf>,
    pub write_mapping: Option<PathBuf>,
    pub edits: EditArgs,
    pub foreign: SourceFormatArgs,
}

/// The file or stream to import.
pub struct Input {
    reading: InputOptions,
    /// The program that wrote the input.
    pub origin: Origin,
    /// The realm, if it is needed and known.
    pub realm: Option<v1::Realm>,
    /// Whether the input is a file or a stream.
    pub source: Source,
    /// The opened records, if the input is a file.
    opened: Option<Records>,
    survey: SurveyResults,
}

impl Input {
    /// Opens a file, so that an unreadable one is reported before anything else happens. A stream
    /// is opened later, because its data may take a while to arrive.
    pub fn open(reading: InputOptions, realm: Option<v1::Realm>) -> Result<Input, Error> {
        let InputOptions { file, foreign, .. } = &reading;
        let source = Source::from_path(file)?;
        if let Some(draft) = &reading.write_mapping {
            foreign.check_can_write_mapping_draft(file, draft)?;
        }
        let mut mapping = foreign.mapping(realm.as_ref())?;
        (mapping.mirrors, mapping.drafts) = (reading.mode.mirrors(), reading.write_mapping.is_some());
        let origin = foreign.origin(mapping, file, reading.encoding)?;
        if let Some(rejects) = &reading.rejects {
            ensure_different_files(file, rejects)?;
            ensure_safe_to_overwrite(rejects)?;
        }
        let mut input = Input {
            reading,
            origin,
            realm,
            source,
            opened: None,
            survey: SurveyResults::default(),
        };
        if let Source::File { .. } = input.source {
            let records = input.open_records_with_filter(|bytes| bytes)?;
            records.check_encoding(&input.reading.file, input.reading.encoding)?;
            input.opened = Some(records);
        }
        input.survey.is_foreign = !matches!(input.origin, Origin::Holdfast);
        Ok(input)
    }

    /// [Scans the whole file in advance](crate::survey), if another program wrote it. `advance` is
    /// called with the number of bytes read.
    pub fn survey(
        &mut self,
        claims: impl ClaimSorter,
        say: &dyn Fn(&str),
        advance: &dyn Fn(u64),
    ) -> Result<(), Error> {
        if let Some(mapping) = self.origin.mapping().filter(|_| self.opened.is_some()) {
            let records = self.open_records_with_filter(|bytes| bytes)?;
            self.survey = SurveyResults::scan(records, mapping, &self.reading, claims, say, advance)?;
        }
        Ok(())
    }

    /// Opens the records from the start. `filter` wraps the byte stream, for example to hash it.
    /// Refuses a table that does not fit the mode.
    pub fn open_records_with_filter(
        &self,
        filter: impl FnOnce(Box<dyn Read + Send>) -> Box<dyn Read + Send>,
    ) -> Result<Records, Error> {
        let InputOptions { file, encoding, .. } = &self.reading;
        let (name, bytes) = text::open(file)?;
        let records = Records::from_reader(name, filter(bytes), *encoding, self.origin.clone())?;
        self.reading
            .mode
            .check_suits_csv_table(records, self.reading.replace)
    }

    /// The unit in which records are numbered in messages: `line` or `item`.
    pub fn unit(&self) -> &'static str {
        match &self.opened {
            Some(records) if records.has_item_numbers() => "item",
            _ => "line",
        }
    }

    /// The settings for converting records. The results of the pre-scan (`survey`) are moved into
    /// them. Only a mirror import needs `rules`.
    pub fn conversion_settings(&mut self, rules: Option<ItemValidator>) -> ConversionSettings {
        let InputOptions { mode, restore, .. } = self.reading;
        ConversionSettings {
            fields: if restore || mode.mirrors() {
                ServerFields::All
            } else {
                ServerFields::State
            },
            survey: std::mem::take(&mut self.survey),
            mode,
            stops_at_ambiguous_field: mode.mirrors()
                || self.origin.mapping().is_some_and(Mapping::is_confirmed),
            rules,
            edits: self.reading.edits.clone(),
        }
    }

    /// Returns the records. Unless the input's format has fixed fields, `say` is called with the
    /// guessed or mapped meanings of its columns.
    pub fn records(mut self, say: impl FnOnce(ColumnMeanings)) -> Result<Records, Error> {
        let records = match self.opened.take() {
            Some(records) => records,
            None => self.open_records_with_filter(|bytes| bytes)?,
        };
        if let Some(meanings) = records.column_meanings() {
            say(meanings);
        }
        Ok(records)
    }
}
