package dev.holdfast.testing;

import static org.junit.jupiter.api.Assertions.assertTrue;

import com.zaxxer.hikari.HikariDataSource;
import dev.holdfast.Holdfast;
import java.sql.Connection;
import java.sql.SQLException;
import java.util.UUID;

/** A whole login in PostgreSQL, on the tables of {@code benches/scenarios}. It commits once. */
final class JdbcLogins {
  /** Takes the number of the last account, and the hash of the passwords. */
  static final String FILL =
      """
      INSERT INTO accounts (id, payload)
        SELECT 'a' || n, decode(repeat('00', 256), 'hex') FROM generate_series(0, %d) n;
      INSERT INTO identifiers SELECT 1, id || '@example.com', id FROM accounts;
      INSERT INTO identifiers SELECT 2, 'user' || id, id FROM accounts;
      INSERT INTO passwords SELECT id, '%s' FROM accounts;
      INSERT INTO logins SELECT id, 'password', now() FROM accounts
      """;

  private static final String READ =
      """
SELECT a.id, a.version, p.hash, p.version, p.used, l.method, l.succeeded, l.failed, l.failures
FROM identifiers i JOIN accounts a ON a.id = i.account_id
LEFT JOIN logins l ON l.account_id = a.id LEFT JOIN passwords p ON p.account_id = a.id
WHERE i.kind = 1 AND i.value = ?
""";

  private static final String COMPLETE =
      """
      WITH password AS (
        UPDATE passwords SET used = now() WHERE account_id = ? AND version = ? RETURNING 1),
      login AS (
        UPDATE logins SET method = 'password', succeeded = now(), failures = 0
        WHERE account_id = ? AND EXISTS (SELECT FROM password) RETURNING account_id),
      item AS (
        INSERT INTO items (account_id, collection, key, value, expires)
        SELECT id, 'sessions', ?, ?, now() + interval '1 day'
        FROM accounts JOIN login ON id = account_id
        ON CONFLICT (account_id, collection, key) DO UPDATE SET value = excluded.value,
          etag = excluded.etag, updated = excluded.updated, expires = excluded.expires
        RETURNING account_id, etag, xmax = 0 AS is_new),
      tally AS (
        INSERT INTO collections SELECT account_id, 'sessions', 1 FROM item WHERE is_new
        ON CONFLICT (account_id, collection) DO UPDATE SET items = collections.items + 1)
      INSERT INTO requests (request_id, account_id, version)
      SELECT ?, account_id, etag FROM item RETURNING version
      """;

  private JdbcLogins() {}

  /** Returns the hash of the password. One connection serves both statements. */
  static String logIn(HikariDataSource pool, String email, String key, byte[] session)
      throws SQLException {
    try (var connection = pool.getConnection();
        var read = connection.prepareStatement(READ)) {
      read.setString(1, email);
      try (var row = read.executeQuery()) {
        assertTrue(row.next());
        String id = row.getString(1);
        change(connection, COMPLETE, id, row.getInt(4), id, key, session, requestId());
        return row.getString(3);
      }
    }
  }

  private static UUID requestId() {
    return UUID.fromString(Holdfast.newRequestId());
  }

  private static void change(Connection connection, String sql, Object... values)
      throws SQLException {
    try (var statement = connection.prepareStatement(sql)) {
      for (int at = 0; at < values.length; at++) {
        statement.setObject(at + 1, values[at]);
      }
      try (var row = statement.executeQuery()) {
        assertTrue(row.next());
      }
    }
  }
}
