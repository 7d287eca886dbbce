//! Reads users from the team's view.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use holdfast_client::v1;
use holdfast_formats::providers::{self, Converted, Mapping};
use holdfast_sinks::Error;
use tokio::time::Instant;
use tokio_postgres::types::{Kind, Type};
use tokio_postgres::{Client, Row};

use crate::settings::Settings;
use crate::{Attempt, without_values};

/// How many users are read at once. The command holds a few such pages.
pub(crate) const PAGE: u32 = 2_000;

/// What the source has for one ID.
pub(crate) enum User {
    Present(Box<Converted>),
    Absent,
    /// With the reason.
    Unreadable(String),
}

/// Users by their IDs.
pub(crate) type Users = BTreeMap<String, User>;

/// The next users in the order of the source's index.
#[derive(Default)]
pub(crate) struct Page {
    pub(crate) users: Users,
    /// The last ID of a full page. Any other page is the last, or sign-ups would add pages forever.
    pub(crate) last: Option<String>,
}

pub(crate) struct View {
    pub(crate) mapping: Mapping,
    converter: providers::View,
    /// Changes if the same row would become another account.
    pub(crate) reading: String,
    /// Quoted, like `id`.
    pub(crate) name: String,
    pub(crate) id: String,
    id_type: Type,
    pub(crate) id_at: usize,
    select: String,
    page: u32,
    users_per_second_max: f64,
}

fn quoted(name: &str) -> String {
    format!("\"{}\"", name.replace('"', "\"\""))
}

pub(crate) fn of_mapping(error: holdfast_formats::Error) -> Error {
    let usual = "edit the mapping file, or let `holdfast move check` write it if there is none";
    Error::invalid(error.message).hint(error.hint.as_deref().unwrap_or(usual))
}

pub(crate) fn cells(row: &Row) -> Vec<Option<&str>> {
    (0..row.len()).map(|at| row.get(at)).collect()
}

/// The columns that the view has now.
pub(crate) struct Columns {
    /// Quoted.
    view: String,
    pub(crate) names: Vec<String>,
    types: Vec<Type>,
}

impl Columns {
    pub(crate) async fn read(db: &Client, settings: &Settings) -> Attempt<Self> {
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
        Ok(Columns { view, names, types })
    }

    /// Selects all of them as text.
    pub(crate) fn select(&self) -> String {
        let cells = self
            .names
            .iter()
            .zip(&self.types)
            .map(|(name, kind)| match kind.kind() {
                Kind::Array(_) => format!("to_json({})::text", quoted(name)),
                _ => format!("{}::text", quoted(name)),
            });
        format!(
            "SELECT {} FROM {} v",
            cells.collect::<Vec<_>>().join(", "),
            self.view
        )
    }
}

impl View {
    pub(crate) async fn open(db: &Client, settings: &Settings, rules: &v1::RealmConfig) -> Attempt<Self> {
        let columns = Columns::read(db, settings).await?;
        let mapping = Mapping::load(&settings.mapping).map_err(of_mapping)?;
        let converter = providers::View::new(&mapping, &columns.names, rules).map_err(of_mapping)?;
        let id_at = converter
            .id_column()
            .ok_or_else(|| Error::invalid("no column is mapped to account_id"))?;
        let (id, id_type) = (quoted(&columns.names[id_at]), columns.types[id_at].clone());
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
            reading: format!(
                "{} {id_type} {region} {ignores_case} {}",
                mapping.digest(),
                rules.username_issuer
            ),
            select: columns.select(),
            mapping,
            converter,
            name: columns.view,
            id_at,
            id,
            id_type,
            page: PAGE.min(rate),
            users_per_second_max: rate.into(),
        })
    }

    /// When the page after one that is read now may be read.
    pub(crate) fn next_page_time(&self) -> Instant {
        Instant::now() + Duration::from_secs_f64(f64::from(self.page) / self.users_per_second_max)
    }

    pub(crate) async fn page(&self, db: &Client, after: Option<&str>) -> Attempt<Page> {
        let View {
            select,
            id,
            id_type,
            page,
            ..
        } = self;
        // With ties, a repeated ID is noticed at the end of a page too.
        let sql = format!(
            "{select} WHERE {id} IS NOT NULL AND ($1::text IS NULL OR {id} > $1::text::{id_type})
             ORDER BY v.{id} FETCH FIRST {page} ROWS WITH TIES"
        );
        let rows = db.query(&sql, &[&after]).await.map_err(without_values)?;
        Ok(Page {
            last: rows
                .last()
                .filter(|_| rows.len() >= *page as usize)
                .map(|row| row.get(self.id_at)),
            users: self.converted(rows).await,
        })
    }

    /// The next page, at the pace of the settings. It is empty after the last.
    pub(crate) async fn page_after(&self, db: &Client, page: &Page) -> Attempt<Page> {
        let Some(last) = &page.last else {
            return Ok(Page::default());
        };
        let pace = tokio::time::sleep_until(self.next_page_time());
        futures::join!(self.page(db, Some(last)), pace).0
    }

    /// These users, as they are now. One whose ID does not fit the column is absent.
    pub(crate) async fn users(&self, db: &Client, ids: &BTreeSet<String>) -> Attempt<Users> {
        let mut users = self.converted(self.rows(db, &self.select, ids).await?).await;
        for id in ids {
            users.entry(id.clone()).or_insert(User::Absent);
        }
        Ok(users)
    }

    /// Those of the IDs that have no row.
    pub(crate) async fn lacking(&self, db: &Client, mut ids: BTreeSet<String>) -> Attempt<BTreeSet<String>> {
        let select = format!("SELECT {}::text FROM {}", self.id, self.name);
        for row in self.rows(db, &select, &ids).await? {
            ids.remove(row.get::<_, &str>(0));
        }
        Ok(ids)
    }

    /// An account's ID as the source spells it.
    pub(crate) fn spelled(&self, id: &str) -> String {
        match self.id_type == Type::UUID && self.can_have(id) {
            true => id.to_lowercase(),
            false => id.to_owned(),
        }
    }

    /// Whether the ID fits the column. That of an account which Holdfast has created may not.
    pub(crate) fn can_have(&self, id: &str) -> bool {
        match self.id_type {
            Type::INT4 => id.parse::<i32>().is_ok(),
            Type::INT8 => id.parse::<i64>().is_ok(),
            Type::UUID => id.parse::<uuid::fmt::Hyphenated>().is_ok(),
            _ => true,
        }
    }

    async fn rows(&self, db: &Client, select: &str, ids: &BTreeSet<String>) -> Attempt<Vec<Row>> {
        let ids: Vec<&String> = ids.iter().filter(|id| self.can_have(id)).collect();
        if ids.is_empty() {
            return Ok(Vec::new());
        }
        let sql = format!(
            "{select} WHERE {} = ANY ($1::text[]::{}[])",
            self.id, self.id_type
        );
        db.query(&sql, &[&ids]).await.map_err(without_values)
    }

    async fn converted(&self, rows: Vec<Row>) -> Users {
        let mut users = Users::new();
        for (number, row) in rows.into_iter().enumerate() {
            let id: String = row.get(self.id_at);
            let user = match self.converter.convert(&cells(&row)) {
                _ if users.contains_key(&id) => {
                    User::Unreadable("the view has several rows with this ID".into())
                }
                Ok(user) if user.item.source_row() == v1::SourceRow::Absent => User::Absent,
                Ok(user) if user.item.account_id == id => User::Present(Box::new(user)),
                Ok(_) => User::Unreadable("the ID cannot be that of an account".into()),
                Err(why) => User::Unreadable(why),
            };
            users.insert(id, user);
            // The page before this one is being sent on the same thread.
            if number % 100 == 99 {
                tokio::task::yield_now().await;
            }
        }
        users
    }

    /// The planner's estimate of the number of users. Counting them could take an hour.
    pub(crate) async fn estimate(&self, db: &Client) -> Attempt<u64> {
        let plan = db
            .query(&format!("EXPLAIN SELECT FROM {}", self.name), &[])
            .await?;
        let rows = |line: &str| line.rsplit_once(" rows=")?.1.split(' ').next()?.parse().ok();
        Ok(plan.first().and_then(|row| rows(row.get(0))).unwrap_or(0))
    }
}
