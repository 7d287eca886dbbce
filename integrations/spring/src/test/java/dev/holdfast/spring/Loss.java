package dev.holdfast.spring;

import static org.junit.jupiter.api.Assertions.assertEquals;

/** The ways to lose access. */
enum Loss {
  BAN,
  RESET,
  DELETION,
  PURGE,
  UNDONE_MERGE,
  EVERYWHERE;

  void prepare(WithNode test, String id) throws Exception {
    if (this == UNDONE_MERGE) {
      test.holdfast.accounts().create("twin-" + id, draft -> {});
      test.command("account merge " + id + " twin-" + id);
    }
  }

  void strike(WithNode test, Site site, String id) throws Exception {
    switch (this) {
      case BAN -> test.holdfast.accounts().restrict(id, "fraud");
      case RESET -> test.resetPassword(id);
      case DELETION -> test.holdfast.accounts().delete(id);
      case PURGE -> test.command("account purge " + id + " --reason asked");
      case UNDONE_MERGE -> test.command("account unmerge twin-" + id);
      case EVERYWHERE -> assertEquals("", site.device().post("/open/everywhere", "id=" + id));
    }
  }

  boolean barsLogins() {
    return this == BAN || this == DELETION || this == PURGE;
  }
}
