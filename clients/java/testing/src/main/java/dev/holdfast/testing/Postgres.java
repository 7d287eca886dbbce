package dev.holdfast.testing;

import com.zaxxer.hikari.HikariDataSource;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.attribute.PosixFilePermissions;
import java.sql.DriverManager;
import java.sql.SQLException;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.concurrent.TimeUnit;
import java.util.stream.Stream;

/** A PostgreSQL with the settings of the other benchmarks, but without standbys. */
public final class Postgres {
  private static final Path SETTINGS =
      Stream.iterate(Path.of("").toAbsolutePath(), Objects::nonNull, Path::getParent)
          .map(folder -> folder.resolve("benches/scenarios/settings"))
          .filter(Files::exists)
          .findFirst()
          .orElseThrow();

  public final Process server;

  /** The URL for JDBC. */
  public final String address;

  /** Starts the server, and creates the tables of these files. */
  public Postgres(Processes processes, String... schemas) throws Exception {
    String programs = processes.run(Map.of(), List.of("pg_config", "--bindir")).strip();
    // PostgreSQL refuses to run as root.
    String user = "";
    if (System.getProperty("user.name").equals("root")) {
      Files.setPosixFilePermissions(
          processes.directory(), PosixFilePermissions.fromString("rwxr-xr-x"));
      processes.run(Map.of(), List.of("install", "-d", "-o", "postgres", "postgres"));
      user = "runuser -u postgres -- ";
    }
    int port = Processes.freePort();
    processes.run(
        Map.of(),
        List.of((user + programs + "/initdb -N -A trust -U bench -D postgres").split(" ")));
    Files.writeString(
        processes.directory().resolve("postgres/postgresql.auto.conf"),
        Files.readString(SETTINGS.resolve("postgresql.conf"))
            + "synchronous_standby_names = ''\nshared_buffers = 512MB\n");
    server =
        processes.start(
            "postgres",
            Map.of(),
            List.of(
                (user
                        + programs
                        + "/postgres -D postgres -h 127.0.0.1 --unix_socket_directories= -p "
                        + port)
                    .split(" ")));
    address = "jdbc:postgresql://127.0.0.1:" + port + "/postgres?user=bench&sslmode=disable";
    Processes.await(
        "PostgreSQL",
        () -> {
          DriverManager.getConnection(address).close();
          return true;
        });

    System.out.print(processes.run(Map.of(), List.of(programs + "/postgres", "--version")));
    for (String schema : schemas) {
      execute(Files.readString(SETTINGS.resolve(schema)));
    }
  }

  /** Loads data, and leaves no work for later. */
  public void fill(String sql) throws SQLException {
    execute(sql);
    execute("VACUUM ANALYZE");
    execute("CHECKPOINT");
  }

  HikariDataSource pool(int size) {
    HikariDataSource pool = new HikariDataSource();
    pool.setJdbcUrl(address);
    pool.setMaximumPoolSize(size);
    pool.setConnectionTimeout(TimeUnit.MINUTES.toMillis(5));
    return pool;
  }

  private void execute(String sql) throws SQLException {
    try (var connection = DriverManager.getConnection(address);
        var statement = connection.createStatement()) {
      statement.execute(sql);
    }
  }
}
