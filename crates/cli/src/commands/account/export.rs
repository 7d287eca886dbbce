//! `holdfast account export`: everything stored about one person, for a GDPR access request.
//!
//! The cluster's stream has three [sections](Section). Each entry becomes a JSON value, which a
//! [`DocumentFormat`] writes at once. So both formats have the same content, and memory does not
//! grow with the number of items.

mod html;
mod json;

use std::fs::File;
use std::io::{self, BufWriter, Write};
use std::path::PathBuf;

use clap::{Args, ValueEnum};
use holdfast_client::{PersonalExport, v1};
use holdfast_formats::json::{AccountJson, ChangeJson, ItemJson, account_id, time_text};
use serde_json::{Value, json};

use crate::commands::consent::record_json;
use crate::commands::credential::show as credential;
use crate::commands::export::target::{StagedFile, Target};
use crate::terminal::args::{AuditArgs, Freshness, Global};
use crate::terminal::exit::{Exit, Failure};
use crate::terminal::output;

/// Export a consistent snapshot of everything stored about one person (GDPR access request).
///
/// The export has the account and those that were merged into it, with logins, consents, history
/// and items. It has no secrets and no legal holds. It does have the reasons that staff gave for
/// changes, so review it before you hand it over.
#[derive(Debug, Args)]
pub(crate) struct Export {
    /// ID of the account.
    account: String,
    /// Format of the export [default: html if the file's name ends with .html, otherwise json].
    #[arg(long, value_enum)]
    format: Option<ExportFormat>,
    /// File to write (`-`: standard output). It appears only when it is complete, and only its
    /// owner can read it.
    #[arg(long, default_value = "-")]
    file: PathBuf,
    /// Include the values of sessions, such as devices and addresses, but not their keys. Use this
    /// only if no value contains a secret.
    #[arg(long)]
    session_values: bool,
    #[command(flatten)]
    freshness: Freshness,
    #[command(flatten)]
    why: AuditArgs,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
enum ExportFormat {
    /// One JSON document.
    Json,
    /// One page that a person can read in a browser.
    Html,
}

/// The sections of an export, in output order.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Section {
    Accounts,
    Changes,
    Items,
}

const SECTIONS: [Section; 3] = [Section::Accounts, Section::Changes, Section::Items];

/// The metadata at the start of an export.
struct ExportHeader {
    account_id: String,
    export_time: String,
    withheld_collections: Vec<String>,
}

/// An output format of the export. Each section is written once, even if it is empty.
trait DocumentFormat {
    fn write_header(&self, out: &mut dyn Write, head: &ExportHeader) -> io::Result<()>;
    fn begin_section(&self, out: &mut dyn Write, section: Section) -> io::Result<()>;
    /// Writes one entry of a section. `before` is the number of entries already written to that
    /// section.
    fn write_entry(&self, out: &mut dyn Write, section: Section, before: u64, entry: Value)
    -> io::Result<()>;
    fn end_section(&self, out: &mut dyn Write, section: Section, entries: u64) -> io::Result<()>;
    /// Writes the end marker. If it is missing, a reader must be able to tell that the export is
    /// incomplete.
    fn write_end_marker(&self, out: &mut dyn Write) -> io::Result<()>;
}

/// Runs the command.
pub(crate) async fn run(export: &Export, global: &Global) -> Result<(), Failure> {
    let failed = |error: io::Error| Failure::io(export.file.display(), &error);
    let target = Target::resolve(&export.file)?;
    let request = v1::ExportPersonalDataRequest {
        name: global.account_name(&export.account),
        consistency: export.freshness.consistency()?,
        context: export.why.request_context(),
        include_session_values: export.session_values,
    };
    let stream = global
        .client()?
        .export_personal_data(request, &global.call_options())
        .await?;
    let counts = match target {
        Target::Stdout => return export.write_document(stream, io::stdout()).await.map(drop),
        Target::Stream => {
            let pipe = File::options().write(true).open(&export.file).map_err(failed)?;
            export.write_document(stream, pipe).await?
        }
        Target::File(path) => {
            let draft = StagedFile::new(&path).map_err(failed)?;
            let counts = export.write_document(stream, &draft.file).await?;
            draft.publish().map_err(failed)?;
            counts
        }
    };
    let ([accounts, changes, items], file) = (counts, export.file.display().to_string());
    let document = json!({ "file": file, "accounts": accounts, "changes": changes, "items": items });
    output::print_result(global.output, &document, || {
        format!("wrote {file} (accounts: {accounts}, changes: {changes}, items: {items})")
    })
}

impl Export {
    /// Writes the export stream to `out`. Returns the number of entries in each section.
    async fn write_document(&self, mut stream: PersonalExport, out: impl Write) -> Result<[u64; 3], Failure> {
        let failed = |error: io::Error| Failure::io(self.file.display(), &error);
        let ending = self.file.extension().unwrap_or_default();
        let is_page = ending.eq_ignore_ascii_case("html") || ending.eq_ignore_ascii_case("htm");
        let document: &dyn DocumentFormat = match (self.format, is_page) {
            (Some(ExportFormat::Html), _) | (None, true) => &html::Html,
            (Some(ExportFormat::Json), _) | (None, false) => &json::Json,
        };
        let mut writer = SectionWriter::new(document, BufWriter::new(out));
        let broken = |error| Failure::from(error).hint("the export is incomplete; run the command again");
        while let Some(message) = stream.next_message().await.map_err(broken)? {
            if !writer.write_message(message).map_err(failed)? {
                let why = "the cluster sent the parts of the export in the wrong order";
                return Err(Failure::new(Exit::Internal, why));
            }
        }
        writer.finish_document().map_err(failed)
    }
}

/// Writes the messages of the export stream in a document format, section by section.
struct SectionWriter<'d, W> {
    document: &'d dyn DocumentFormat,
    out: W,
    /// The index of the open section. `None` before the first message.
    open: Option<usize>,
    counts: [u64; 3],
}

impl<'d, W: Write> SectionWriter<'d, W> {
    fn new(document: &'d dyn DocumentFormat, out: W) -> Self {
        SectionWriter {
            document,
            out,
            open: None,
            counts: [0; 3],
        }
    }

    /// Writes a message's entries. Returns `false` if an entry belongs to a section that is already
    /// closed.
    fn write_message(&mut self, message: v1::ExportPersonalDataResponse) -> io::Result<bool> {
        if self.open.is_none() {
            let first = message.accounts.first().and_then(|one| one.account.as_ref());
            let head = ExportHeader {
                account_id: first.map(|account| account_id(&account.name)).unwrap_or_default(),
                export_time: message.export_time.map(time_text).unwrap_or_default(),
                withheld_collections: message.withheld_collections,
            };
            for name in &head.withheld_collections {
                note!(
                    "the contents of the collection {name} are withheld; if they cannot let anyone into the account, \
                     run `holdfast collection set {name} --secret false`. For sessions, add --session-values instead"
                );
            }
            self.document.write_header(&mut self.out, &head)?;
            self.document.begin_section(&mut self.out, Section::Accounts)?;
            self.open = Some(0);
        }
        let accounts = message
            .accounts
            .into_iter()
            .map(|one| (Section::Accounts, account_json(one)));
        let changes = message.changes.into_iter();
        let changes = changes.map(|one| (Section::Changes, json!(ChangeJson::from(one))));
        let items = message
            .items
            .into_iter()
            .map(|one| (Section::Items, json!(ItemJson::from(one))));
        for (section, entry) in accounts.chain(changes).chain(items) {
            let at = section as usize;
            if self.open > Some(at) {
                return Ok(false);
            }
            self.advance_to_section(at)?;
            self.document
                .write_entry(&mut self.out, section, self.counts[at], entry)?;
            self.counts[at] += 1;
        }
        Ok(true)
    }

    /// Closes sections until the one with this index is open.
    fn advance_to_section(&mut self, to: usize) -> io::Result<()> {
        let open = self.open.unwrap_or_default();
        for (at, section) in SECTIONS.into_iter().enumerate().take(to).skip(open) {
            self.document
                .end_section(&mut self.out, section, self.counts[at])?;
            if let Some(next) = SECTIONS.get(at + 1) {
                self.document.begin_section(&mut self.out, *next)?;
            }
        }
        self.open = Some(to);
        Ok(())
    }

    fn finish_document(mut self) -> io::Result<[u64; 3]> {
        self.advance_to_section(SECTIONS.len())?;
        self.document.write_end_marker(&mut self.out)?;
        self.out.flush()?;
        Ok(self.counts)
    }
}

fn account_json(one: v1::PersonalAccount) -> Value {
    json!({
        "account": one.account.map(AccountJson::from),
        "pending_identifiers": one.pending_identifiers,
        "credentials": one.credentials.iter().map(credential::credential_json).collect::<Value>(),
        "activity": one.activity.as_ref().map(credential::activity_json),
        "consents": one.consents.iter().map(record_json).collect::<Value>(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOSTILE_MARKUP: &str = "</td><script>alert('x')</script>\"&\u{1b}";

    /// An account and two items, in which every string is HTML that must be escaped.
    fn markup_messages() -> [v1::ExportPersonalDataResponse; 2] {
        let attribute = v1::Attribute {
            value: Some(v1::attribute::Value::StringValue(HOSTILE_MARKUP.into())),
            ..Default::default()
        };
        let account = v1::PersonalAccount {
            account: Some(v1::Account {
                name: "realms/default/accounts/<b>".into(),
                display_name: HOSTILE_MARKUP.into(),
                attributes: [(HOSTILE_MARKUP.to_owned(), attribute)].into(),
                labels: [("etag".to_owned(), "kept".to_owned())].into(),
                ..Default::default()
            }),
            pending_identifiers: vec![HOSTILE_MARKUP.into()],
            ..Default::default()
        };
        let item = |value| v1::Item {
            name: format!("realms/default/accounts/<b>/collections/notes/items/{HOSTILE_MARKUP}"),
            value: Some(value),
            ..Default::default()
        };
        let first = v1::ExportPersonalDataResponse {
            accounts: vec![account],
            withheld_collections: vec![HOSTILE_MARKUP.into()],
            ..Default::default()
        };
        let values = [
            v1::item::Value::Json(HOSTILE_MARKUP.into()),
            v1::item::Value::Data("Zoë's note".into()),
        ];
        let second = v1::ExportPersonalDataResponse {
            items: values.map(item).into(),
            ..Default::default()
        };
        [first, second]
    }

    fn render_export(document: &dyn DocumentFormat, is_finished: bool) -> String {
        let mut out = Vec::new();
        let mut writer = SectionWriter::new(document, &mut out);
        for message in markup_messages() {
            assert!(writer.write_message(message).unwrap());
        }
        if is_finished {
            assert_eq!(writer.finish_document().unwrap(), [1, 0, 2]);
        } else {
            assert!(!writer.write_message(markup_messages()[0].clone()).unwrap());
        }
        String::from_utf8(out).unwrap()
    }

    #[test]
    fn the_json_is_valid_only_if_it_is_complete() {
        let whole: Value = serde_json::from_str(&render_export(&json::Json, true)).unwrap();
        assert_eq!(whole["accounts"][0]["account"]["display_name"], HOSTILE_MARKUP);
        assert_eq!(whole["changes"], json!([]));
        assert_eq!(whole["items"][0]["key"], HOSTILE_MARKUP);
        assert!(serde_json::from_str::<Value>(&render_export(&json::Json, false)).is_err());
    }

    #[test]
    fn the_page_escapes_all_text_and_says_whether_it_is_complete() {
        let page = render_export(&html::Html, true);
        assert!(
            !page.contains("<script") && !page.contains("<b>") && !page.contains('\u{1b}'),
            "{page}"
        );
        assert_eq!(page.matches("&lt;script&gt;").count(), 8, "{page}");
        assert!(page.contains("Zoë&#39;s note") && page.contains("kept"), "{page}");
        assert!(page.contains(html::PAGE_END) && !render_export(&html::Html, false).contains(html::PAGE_END));
    }
}
