//! Reads users from the operator's view, and converts them to import items.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use holdfast_client::v1;
use holdfast_external::{AttemptError, Error, ErrorKind};
use holdfast_formats::providers::{self, ConvertedSourceRow, Mapping};
use tokio::time::Instant;
use tokio_postgres::types::{Kind, Type};
use tokio_postgres::{Client, Row};

use crate::problems::ProblemCause;
use crate::settings::Settings;
use crate::{RetryableResult, data_error_sqlstate, redact_error};

/// How many users are read at once. The command holds a few such pages.
pub(crate) const USERS_PER_PAGE: u32 = 2_000;

/// The size of the sample that tests the view. If the view fails for every user in it, the view is
/// at fault, and not the users' data.
const SAMPLE_USERS: u32 = 20;

/// The rows that could be read, and the SQLSTATE of the error for each user that could not.
#[derive(Default)]
pub struct Rows {
    pub(crate) read: Vec<Row>,
    failed: Vec<(String, String)>,
}

impl Rows {
    /// The number of users, including those that could not be read.
    pub fn count(&self) -> u64 {
        (self.read.len() + self.failed.len()) as u64
    }
}

/// The source's data for one user ID.
pub(crate) enum User {
    Present(Box<ConvertedSourceRow>),
    Absent {
        /// Whether a soft-deleted row remains.
        has_row: bool,
    },
    /// The row cannot be converted, for this reason.
    Unreadable(String, Option<ProblemCause>),
}

impl User {
    pub(crate) fn has_row(&self) -> bool {
        !matches!(self, User::Absent { has_row: false })
    }

    pub(crate) fn is_soft_deleted(&self) -> bool {
        matches!(self, User::Absent { has_row: true })
    }

    /// This user's item for an import in the mode `MIRROR` or `COMPARE`. The caller sets its index.
    pub(crate) fn to_import_item(&self, id: &str) -> v1::ImportItem {
        let row = match self {
            User::Present(present) => return present.item.clone(),
            User::Absent { .. } => v1::SourceRow::Absent,
            User::Unreadable(..) => v1::SourceRow::Unreadable,
        };
        v1::ImportItem {
            account_id: id.to_owned(),
            source_row: row.into(),
            ..v1::ImportItem::default()
        }
    }
}

/// Users by their IDs.
pub(crate) type Users = BTreeMap<String, User>;

/// A page of users from the view, in the order of the source's ID index.
#[derive(Default)]
pub(crate) struct Page {
    pub(crate) users: Users,
    /// The last ID, if the page is full. A partial page ends the scan, so that a steady flow of
    /// sign-ups cannot prolong it forever.
    pub(crate) last: Option<String>,
}

/// Converts rows to users.
pub(crate) struct RowConverter {
    columns: providers::SqlViewLayout,
    id_at: usize,
}

pub(crate) struct View {
    pub(crate) mapping: Mapping,
    pub(crate) converter: Arc<RowConverter>,
    /// Identifies the mapping and the realm's rules. It changes if a row would be converted
    /// differently.
    pub(crate) conversion_id: String,
    /// The view's name. It is quoted for SQL, as `id` is.
    pub(crate) name: String,
    pub(crate) id: String,
    id_type: Type,
    pub(crate) id_at: usize,
    select: String,
    page: u32,
    users_per_second_max: f64,
}

fn quote_identifier(name: &str) -> String {
    format!("\"{}\"", name.replace('"', "\"\""))
}

pub(crate) fn mapping_error(error: holdfast_formats::Error) -> Error {
    let usual = "edit the mapping file, or let `holdfast move check` write it if there is none";
    Error::invalid(error.message).hint(error.hint.as_deref().unwrap_or(usual))
}

/// Converts the error of a query that selects only IDs. A data error there must come from the
/// view's `WHERE` or a join, so the hint says that.
fn id_query_error(error: tokio_postgres::Error) -> AttemptError {
    let is_of_value = data_error_sqlstate(&error).is_some();
    match redact_error(error) {
        AttemptError::Lasting(error) if is_of_value => error
            .hint("it arises in the view's WHERE or a join, which names no user; make the condition a column")
            .into(),
        trouble => trouble,
    }
}

pub(crate) fn text_cells(row: &Row) -> Vec<Option<&str>> {
    (0..row.len()).map(|at| row.get(at)).collect()
}

/// The columns that the view has now.
pub(crate) struct ViewColumns {
    /// The view's name, quoted for SQL.
    view: String,
    pub(crate) names: Vec<String>,
    types: Vec<Type>,
}

impl ViewColumns {
    pub(crate) async fn read(db: &Client, settings: &Settings) -> RetryableResult<Self> {
        let view: String = db
            .query_one("SELECT $1::text::regclass::text", &[&settings.view])
            .await?
            .get(0);
        let all = db.prepare(&format!("SELECT * FROM {view}")).await?;
        let (names, types) = all
            .columns()
            .iter()
            .map(|one| (one.name().to_owned(), one.type_().clone()))
            .unzip();
        Ok(ViewColumns { view, names, types })
    }

    /// A query that selects all columns as text.
    pub(crate) fn select_all_as_text_sql(&self) -> String {
        let cells = self
            .names
            .iter()
            .zip(&self.types)
            .map(|(name, kind)| match kind.kind() {
                Kind::Array(_) => format!("to_json({})::text", quote_identifier(name)),
                _ => format!("{}::text", quote_identifier(name)),
            });
        format!(
            "SELECT {} FROM {} v",
            cells.collect::<Vec<_>>().join(", "),
            self.view
        )
    }
}

impl View {
    pub(crate) async fn open(
        db: &Client,
        settings: &Settings,
        rules: &v1::RealmConfig,
    ) -> RetryableResult<Self> {
        let columns = ViewColumns::read(db, settings).await?;
        let mapping = Mapping::load(&settings.mapping).map_err(mapping_error)?;
        Self::new(&columns, mapping, settings, rules)
    }

    pub(crate) fn new(
        columns: &ViewColumns,
        mapping: Mapping,
        settings: &Settings,
        rules: &v1::RealmConfig,
    ) -> RetryableResult<Self> {
        let converter =
            providers::SqlViewLayout::new(&mapping, &columns.names, rules).map_err(mapping_error)?;
        let id_at = converter
            .id_column()
            .ok_or_else(|| Error::invalid("no column is mapped to account_id"))?;
        let (id, id_type) = (
            quote_identifier(&columns.names[id_at]),
            columns.types[id_at].clone(),
        );
        if ![Type::INT4, Type::INT8, Type::UUID, Type::TEXT, Type::VARCHAR].contains(&id_type) {
            let why =
                format!("the view's column {id} is {id_type}, but an ID is an integer, bigint, uuid or text");
            return Err(Error::invalid(why).into());
        }
        let rate = settings.users_per_second_max.map_or(u32::MAX, Into::into);
        let (region, ignores_case) = (
            &rules.default_phone_region,
            rules.email_local_part_case_insensitive,
        );
        Ok(View {
            conversion_id: format!(
                "{} {id_type} {region} {ignores_case} {}",
                mapping.digest(),
                rules.username_issuer
            ),
            select: columns.select_all_as_text_sql(),
            mapping,
            converter: Arc::new(RowConverter {
                columns: converter,
                id_at,
            }),
            name: columns.view.clone(),
            id_at,
            id,
            id_type,
            page: USERS_PER_PAGE.min(rate),
            users_per_second_max: rate.into(),
        })
    }

    /// The earliest time for the next page, if a page is read now. It enforces the rate limit.
    pub(crate) fn earliest_next_page_time(&self) -> Instant {
        Instant::now() + Duration::from_secs_f64(f64::from(self.page) / self.users_per_second_max)
    }

    pub(crate) async fn read_page(&self, db: &Client, after: Option<&str>) -> RetryableResult<Page> {
        let (rows, last) = self.read_page_rows(db, after).await?;
        Ok(Page {
            last,
            users: self.convert_rows(rows).await?,
        })
    }

    /// The rows of a page, and the last ID if the page is full ([`Page::last`]).
    pub(crate) async fn read_page_rows(
        &self,
        db: &Client,
        after: Option<&str>,
    ) -> RetryableResult<(Rows, Option<String>)> {
        let last = |rows: &[Row], at| {
            rows.last()
                .filter(|_| rows.len() >= self.page as usize)
                .map(|row| row.get(at))
        };
        match db
            .query(&self.page_query(&self.select, self.page), &[&after])
            .await
        {
            Ok(read) => {
                let last = last(&read, self.id_at);
                Ok((
                    Rows {
                        read,
                        ..Rows::default()
                    },
                    last,
                ))
            }
            Err(error) if data_error_sqlstate(&error).is_some() => {
                let ids = db
                    .query(&self.page_query(&self.select_id_sql(), self.page), &[&after])
                    .await;
                let ids = ids.map_err(id_query_error)?;
                let rows = self
                    .read_rows(db, &self.select, &ids.iter().map(|row| row.get(0)).collect())
                    .await?;
                Ok((rows, last(&ids, 0)))
            }
            Err(error) => Err(error.into()),
        }
    }

    fn select_id_sql(&self) -> String {
        format!("SELECT {}::text FROM {} v", self.id, self.name)
    }

    /// A query for `count` users after the ID `$1`. `WITH TIES` reveals a duplicate ID even at the
    /// end of a page.
    fn page_query(&self, select: &str, count: u32) -> String {
        let View { id, id_type, .. } = self;
        format!(
            "{select} WHERE {id} IS NOT NULL AND ($1::text IS NULL OR {id} > $1::text::{id_type})
             ORDER BY v.{id} FETCH FIRST {count} ROWS WITH TIES"
        )
    }

    /// [`read_page_rows`](Self::read_page_rows), with the rate limit of the settings.
    pub(crate) async fn read_page_rows_throttled(
        &self,
        db: &Client,
        after: Option<&str>,
    ) -> RetryableResult<(Rows, Option<String>)> {
        let pace = tokio::time::sleep_until(self.earliest_next_page_time());
        futures::join!(self.read_page_rows(db, after), pace).0
    }

    /// Reads the current rows of these users. A user whose ID does not fit the column's type counts
    /// as absent.
    pub(crate) async fn read_users(&self, db: &Client, ids: &BTreeSet<String>) -> RetryableResult<Users> {
        let mut users = self
            .convert_rows(self.read_rows(db, &self.select, ids).await?)
            .await?;
        for id in ids {
            users.entry(id.clone()).or_insert(User::Absent { has_row: false });
        }
        Ok(users)
    }

    /// The IDs among `ids` that the view does not have.
    pub(crate) async fn ids_without_rows(
        &self,
        db: &Client,
        mut ids: BTreeSet<String>,
    ) -> RetryableResult<BTreeSet<String>> {
        let rows = self.read_rows(db, &self.select_id_sql(), &ids).await?;
        let read = rows.read.iter().map(|row| row.get(0));
        for id in read.chain(rows.failed.iter().map(|(id, _)| id.as_str())) {
            ids.remove::<str>(id);
        }
        Ok(ids)
    }

    /// An account's ID in the source's text format, in which UUIDs are lowercase.
    pub(crate) fn id_in_source_format(&self, id: &str) -> String {
        match self.id_type == Type::UUID && self.fits_id_type(id) {
            true => id.to_lowercase(),
            false => id.to_owned(),
        }
    }

    /// Whether the ID is valid for the type of the view's ID column. The ID of an account that was
    /// created in Holdfast may be invalid.
    pub(crate) fn fits_id_type(&self, id: &str) -> bool {
        match self.id_type {
            Type::INT4 => id.parse::<i32>().is_ok(),
            Type::INT8 => id.parse::<i64>().is_ok(),
            Type::UUID => id.parse::<uuid::fmt::Hyphenated>().is_ok(),
            _ => true,
        }
    }

    /// Reads these users. If a value causes an error, it bisects the IDs to find the user.
    async fn read_rows(&self, db: &Client, select: &str, ids: &BTreeSet<String>) -> RetryableResult<Rows> {
        let ids: Vec<&String> = ids.iter().filter(|id| self.fits_id_type(id)).collect();
        let sql = format!(
            "{select} WHERE {} = ANY ($1::text[]::{}[])",
            self.id, self.id_type
        );
        let (mut rows, mut waiting) = (Rows::default(), vec![&ids[..]]);
        while let Some(some) = waiting.pop().filter(|some| !some.is_empty()) {
            let error = match db.query(&sql, &[&some]).await {
                Ok(read) => {
                    rows.read.extend(read);
                    continue;
                }
                Err(error) => error,
            };
            let Some(state) = data_error_sqlstate(&error) else {
                return Err(error.into());
            };
            if some.len() == ids.len() && !self.can_read_any_user(db, &sql).await? {
                return Err(redact_error(error));
            }
            match some {
                [id] => rows.failed.push(((*id).clone(), state.to_owned())),
                _ => waiting.extend(some.chunks(some.len().div_ceil(2))),
            }
        }
        Ok(rows)
    }

    /// Whether the query works for at least one of the first users. A view that fails for everyone
    /// must not get all accounts restricted.
    async fn can_read_any_user(&self, db: &Client, sql: &str) -> RetryableResult<bool> {
        let ids = db
            .query(
                &self.page_query(&self.select_id_sql(), SAMPLE_USERS),
                &[&None::<&str>],
            )
            .await;
        for id in ids.map_err(id_query_error)? {
            match db.query(sql, &[&[id.get::<_, &str>(0)].as_slice()]).await {
                Err(error) if data_error_sqlstate(&error).is_some() => {}
                read => return Ok(read.map(|_| true)?),
            }
        }
        Ok(false)
    }

    /// Converts on a blocking thread, so that this thread can keep sending earlier pages.
    pub(crate) async fn convert_rows(&self, rows: Rows) -> RetryableResult<Users> {
        let converter = self.converter.clone();
        let users = tokio::task::spawn_blocking(move || converter.to_users(rows)).await;
        Ok(users.map_err(|why| Error::new(ErrorKind::Internal, why.to_string()))?)
    }

    /// The planner's estimate of the number of users. Counting them could take an hour.
    pub(crate) async fn estimate_users(&self, db: &Client) -> RetryableResult<u64> {
        let plan = db
            .query(&format!("EXPLAIN SELECT FROM {}", self.name), &[])
            .await?;
        let rows = |line: &str| line.rsplit_once(" rows=")?.1.split(' ').next()?.parse().ok();
        Ok(plan.first().and_then(|row| rows(row.get(0))).unwrap_or(0))
    }
}

impl RowConverter {
    pub(crate) fn to_users(&self, rows: Rows) -> Users {
        let failed = rows.failed.into_iter().map(|(id, state)| {
            let why = format!(
                "the view fails for this user with the error {state}, which PostgreSQL's log explains"
            );
            (id, User::Unreadable(why, Some(ProblemCause::ViewFails)))
        });
        let mut users: Users = failed.collect();
        for row in rows.read {
            let id: String = row.get(self.id_at);
            let user = match self.columns.convert(&text_cells(&row)) {
                _ if users.contains_key(&id) => {
                    User::Unreadable("the view has several rows with this ID".into(), None)
                }
                Ok(user) if user.item.source_row() == v1::SourceRow::Absent => User::Absent { has_row: true },
                Ok(user) if user.item.account_id == id => User::Present(Box::new(user)),
                Ok(_) => User::Unreadable("the ID cannot be that of an account".into(), None),
                Err(why) => User::Unreadable(why, None),
            };
            users.insert(id, user);
        }
        users
    }
}
