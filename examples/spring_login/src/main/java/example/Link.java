package example;

/** What a mailed link carries. With {@code returning}, it also undoes a deletion. */
public record Link(String account, String code, boolean returning) {
  @Override
  public String toString() {
    return "a link for " + account;
  }
}
