//! PgBouncer in front of a PostgreSQL.

use std::fs;

use holdfast_local::postgres::command_as_server_user;
use rustix::process::Signal;

use super::{PORT, Server, address, directory, find, give_to_postgres};

impl Server {
    /// Starts PgBouncer for this PostgreSQL. Its database `postgres` is in session mode, and
    /// `shared` is the same one in transaction mode. An error says why this machine cannot run it.
    pub fn pgbouncer(&self, user: &str, more_settings: &str) -> Result<Self, String> {
        let program = find("pgbouncer").ok_or("PgBouncer is not installed")?;
        let (address, directory) = (address(), directory());
        let database = format!(
            "host={} port={PORT} dbname=postgres user={user}",
            self.address.ip()
        );
        let settings = format!(
            "[databases]\npostgres = {database}\nshared = {database} pool_mode=transaction\n\
             [pgbouncer]\nlisten_addr = {}\nlisten_port = {PORT}\nunix_socket_dir =\nauth_type = any\n\
             {more_settings}\n",
            address.ip()
        );
        let file = directory.path().join("pgbouncer.ini");
        fs::write(&file, settings).unwrap();
        give_to_postgres(directory.path())?;
        let command = move || {
            let mut command = command_as_server_user(&program);
            command.arg(&file);
            command
        };
        let mut server = Self::start_first(address, self.programs.clone(), directory, command);
        server.stop = Signal::KILL;
        Ok(server)
    }
}
