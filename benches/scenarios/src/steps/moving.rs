//! `holdfast move`, with the shop of `examples/moving` in one node of PostgreSQL.
//!
//! The shop's users change throughout, also during the import of a file that the copy is compared
//! with.

mod shop;

use std::fs;
use std::num::NonZeroU32;
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};

use self::shop::Shop;
use super::{Turn, command};
use crate::cluster::{Cluster, WORK_LIMIT};
use crate::sample::{Figure, mib};
use crate::stores;
use crate::task::{POLL, Task};
use crate::usage::Used;

/// How many updates measure the cost of the triggers.
const UPDATES: u32 = 20_000;

impl Turn<'_> {
    pub(super) fn move_shop(&mut self, changes_per_second: NonZeroU32) -> Result<()> {
        let (site, users) = (self.cluster.site.clone(), self.part.accounts);
        ensure!(users >= 1_000, "the shop has at least 1,000 users");
        let source = Cluster::start_nodes(
            stores::named("postgres-bare")?,
            1,
            self.part,
            &site.program,
            &site.home,
        )?;
        let shop = Shop::open(&source.site, users)?;
        let settings = include_str!("../../../../examples/moving/move.toml");
        fs::write(
            site.home.join("move.toml"),
            settings.replace("postgres:///shop", &shop.url),
        )?;
        self.over_all_users("`move check`", "move check")?;
        self.updates("an update in the source, without triggers", &shop, &source)?;
        shop.execute(&command::run(&site, "move setup", &|| false)?.output)?;
        self.updates("an update in the source, with triggers", &shop, &source)?;

        shop.export(&site.home.join("users.csv"))?;
        let writers = shop.writers(&site, changes_per_second);
        let import = self.over_all_users(
            "import of a file",
            "import users.csv --from csv --mapping mapping.toml",
        )?;
        writers.stop()?;
        self.cluster.renew()?;
        shop.execute("TRUNCATE holdfast_move.queue")?;

        let writers = shop.writers(&site, changes_per_second);
        let (began, of_run) = (Instant::now(), site.clone());
        let run = Task::start(move |signals| {
            signals.begin();
            command::run(&of_run, "move run", &|| signals.must_stop())
        });
        while shop.number("SELECT is_copied::int FROM holdfast_move.state")? == 0.0 {
            if run.has_ended() {
                return run.finish().map(drop);
            }
            ensure!(began.elapsed() < WORK_LIMIT, "the copy does not end");
            sleep(10 * POLL);
        }
        let seconds = began.elapsed().as_secs_f64();
        let rate = users as f64 / seconds;
        let figures = [
            (Figure::PerSecond, rate),
            (Figure::Seconds, seconds),
            (Figure::Ratio, import / seconds),
        ];
        self.report("the copy, and its ratio to the import", &figures)?;
        self.report(
            "a copy of 700 million, on paper",
            &[(Figure::Seconds, 700e6 / rate)],
        )?;
        self.lag(
            "lag of Holdfast",
            &shop,
            "SELECT min(queue_time) FROM holdfast_move.queue",
        )?;
        self.over_all_users("`move verify`", "move verify")?;
        self.report(
            "changes in the source meanwhile",
            &[(Figure::PerSecond, writers.stop()?.per_second)],
        )?;

        self.switch_and_return(&shop, changes_per_second)?;
        let peak = run
            .stop()?
            .peak_memory_bytes
            .context("`move run` was never measured")?;
        self.report("`move run`", &[(Figure::Memory, mib(peak))])?;
        source.remove()
    }

    fn switch_and_return(&mut self, shop: &Shop, changes_per_second: NonZeroU32) -> Result<()> {
        let site = self.cluster.site.clone();
        for step in ["move switch", "move back"] {
            let writers = shop.writers(&site, changes_per_second);
            sleep(Duration::from_secs(1));
            if step == "move back" {
                self.lag(
                    "lag of the source",
                    shop,
                    "SELECT complete_time FROM holdfast_move.state",
                )?;
            }
            command::run(&site, step, &|| false)?;
            let gap_ms = writers.stop()?.longest_write.as_secs_f64() * 1e3;
            self.report(&format!("`{step}`"), &[(Figure::WriteGap, gap_ms)])?;
        }
        Ok(())
    }

    /// Measures a command, and returns its seconds.
    fn over_all_users(&mut self, row: &str, words: &str) -> Result<f64> {
        let began = Instant::now();
        let peak = command::run(&self.cluster.site, words, &|| false)?.peak_memory_bytes;
        let seconds = began.elapsed().as_secs_f64();
        let mut figures = vec![
            (Figure::PerSecond, self.part.accounts as f64 / seconds),
            (Figure::Seconds, seconds),
        ];
        figures.extend(peak.map(|bytes| (Figure::Memory, mib(bytes))));
        self.report(row, &figures)?;
        Ok(seconds)
    }

    /// The CPU time and the WAL of a transaction that changes one column.
    fn updates(&mut self, row: &str, shop: &Shop, source: &Cluster) -> Result<()> {
        const WAL: &str = "SELECT pg_current_wal_insert_lsn() - '0/0'";
        // The first change of a page writes all of it to the log.
        shop.update(UPDATES / 5)?;
        let meter = source.meter()?;
        let (wal, first) = (shop.number(WAL)?, meter.read()?);
        shop.update(UPDATES)?;
        let cpu_us = Used::between(&first, &meter.read()?).cpu_seconds * 1e6;
        let figures = [
            (Figure::CpuTime, cpu_us),
            (Figure::BytesWritten, shop.number(WAL)? - wal),
        ];
        self.report(
            row,
            &figures.map(|(figure, all)| (figure, all / f64::from(UPDATES))),
        )
    }

    /// Samples the age of the time that `oldest` selects.
    fn lag(&mut self, row: &str, shop: &Shop, oldest: &str) -> Result<()> {
        let age = format!("SELECT coalesce(1000 * extract(epoch FROM clock_timestamp() - ({oldest})), 0)");
        let (began, mut ages) = (Instant::now(), vec![shop.number(&age)?]);
        while began.elapsed().as_secs_f64() < self.part.seconds {
            sleep(2 * POLL);
            ages.push(shop.number(&age)?);
        }
        ages.sort_by(f64::total_cmp);
        let ranks = [(Figure::P50, 50), (Figure::P99, 99), (Figure::Slowest, 100)];
        self.report(
            row,
            &ranks.map(|(figure, percent)| (figure, ages[(ages.len() - 1) * percent / 100])),
        )
    }
}
