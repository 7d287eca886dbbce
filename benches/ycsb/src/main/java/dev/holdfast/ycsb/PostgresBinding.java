package dev.holdfast.ycsb;

import java.sql.Connection;
import java.sql.DriverManager;
import java.sql.SQLException;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.Vector;
import java.util.stream.IntStream;
import site.ycsb.ByteArrayByteIterator;
import site.ycsb.ByteIterator;
import site.ycsb.DB;
import site.ycsb.DBException;
import site.ycsb.Status;

/**
 * Lets YCSB use the PostgreSQL at the JDBC address in the property {@code db.url}. Each thread has
 * a connection, and each operation is one statement. The driver keeps the statements prepared.
 */
public final class PostgresBinding extends DB {
  private Connection connection;
  private List<String> columns;

  @Override
  public void init() throws DBException {
    int count = Integer.parseInt(getProperties().getProperty("fieldcount", "10"));
    columns = IntStream.range(0, count).mapToObj(number -> "field" + number).toList();
    String table = getProperties().getProperty("table", "usertable");
    try {
      connection = DriverManager.getConnection(getProperties().getProperty("db.url"));
      // Two such statements at once can fail in spite of their condition.
      synchronized (PostgresBinding.class) {
        try (var statement = connection.createStatement()) {
          statement.execute(
              "CREATE TABLE IF NOT EXISTS %s (id text PRIMARY KEY, %s bytea)"
                  .formatted(table, String.join(" bytea, ", columns)));
        }
      }
    } catch (SQLException failed) {
      throw new DBException(failed);
    }
  }

  @Override
  public void cleanup() throws DBException {
    try {
      connection.close();
    } catch (SQLException failed) {
      throw new DBException(failed);
    }
  }

  @Override
  public Status read(
      String table, String key, Set<String> fields, Map<String, ByteIterator> result) {
    try (var query = connection.prepareStatement("SELECT * FROM " + table + " WHERE id = ?")) {
      query.setString(1, key);
      var row = query.executeQuery();
      if (!row.next()) {
        return Status.NOT_FOUND;
      }
      for (String field : fields == null ? columns : fields) {
        result.put(field, new ByteArrayByteIterator(row.getBytes(field)));
      }
      return Status.OK;
    } catch (SQLException failed) {
      return statusOf(failed);
    }
  }

  @Override
  public Status insert(String table, String key, Map<String, ByteIterator> values) {
    String names = String.join(", ", values.keySet()) + ", id";
    String marks = "?, ".repeat(values.size()) + "?";
    return write("INSERT INTO " + table + " (" + names + ") VALUES (" + marks + ")", values, key);
  }

  @Override
  public Status update(String table, String key, Map<String, ByteIterator> values) {
    String assignments = String.join(" = ?, ", values.keySet()) + " = ?";
    return write("UPDATE " + table + " SET " + assignments + " WHERE id = ?", values, key);
  }

  /** {@link HoldfastBinding} has no scan to compare with. */
  @Override
  public Status scan(
      String table,
      String firstKey,
      int count,
      Set<String> fields,
      Vector<HashMap<String, ByteIterator>> result) {
    return Status.NOT_IMPLEMENTED;
  }

  /** No core workload deletes. */
  @Override
  public Status delete(String table, String key) {
    return Status.NOT_IMPLEMENTED;
  }

  /** Runs a statement whose parameters are the values, and then the key. */
  private Status write(String sql, Map<String, ByteIterator> values, String key) {
    try (var statement = connection.prepareStatement(sql)) {
      int position = 1;
      for (String field : values.keySet()) {
        statement.setBytes(position++, values.get(field).toArray());
      }
      statement.setString(position, key);
      return statement.executeUpdate() == 1 ? Status.OK : Status.NOT_FOUND;
    } catch (SQLException failed) {
      return statusOf(failed);
    }
  }

  private static Status statusOf(SQLException failed) {
    return new Status("SQLSTATE_" + failed.getSQLState(), "PostgreSQL's code of the error");
  }
}
