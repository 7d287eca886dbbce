//! Standbys of PostgreSQL.

use std::fs;

use holdfast_local::postgres;

use super::{Server, directory, finish, give_to_postgres};

impl Server {
    /// Starts an asynchronous standby of this PostgreSQL. Once it is stopped, it falls behind.
    pub fn standby(&self) -> Self {
        let directory = directory();
        give_to_postgres(directory.path()).unwrap();
        let data = directory.path().join("data");
        finish(postgres::create_standby(&self.programs, &data, self.address).arg("--no-sync")).unwrap();
        Self::postgres_in(self.programs.clone(), directory)
    }

    /// Stops this PostgreSQL, and promotes the standby at its address.
    pub async fn fail_over(&mut self, mut standby: Self) {
        standby.stop();
        self.stop();
        let data = self.directory.path().join("data");
        fs::remove_dir_all(&data).unwrap();
        fs::rename(standby.directory.path().join("data"), &data).unwrap();
        // It would follow itself.
        fs::write(data.join("postgresql.auto.conf"), "").unwrap();
        self.start();
        crate::eventually("the standby answers", async || self.sql("SELECT").is_ok()).await;
        assert_eq!(self.sql("SELECT pg_promote()").unwrap(), ["t"]);
    }
}
