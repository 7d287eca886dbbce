package dev.holdfast.keycloak;

import static java.nio.charset.StandardCharsets.UTF_8;
import static org.junit.jupiter.api.Assertions.assertNotNull;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.net.URI;
import java.net.URLEncoder;
import java.net.http.HttpResponse;
import java.util.HashMap;
import java.util.Map;
import java.util.stream.Collectors;
import org.jsoup.Jsoup;
import org.jsoup.nodes.Document;
import org.jsoup.nodes.Element;

/**
 * A person on Keycloak's pages, with cookies but without scripts. It is much faster than a browser.
 */
final class Visit {
  private record Cookie(String path, String name) {}

  private final Map<Cookie, String> cookies;
  private Document document;
  private boolean pauses;
  private String paused;

  Visit() {
    this(new HashMap<>());
  }

  private Visit(Map<Cookie, String> cookies) {
    this.cookies = cookies;
  }

  Visit newTab() {
    return new Visit(cookies);
  }

  /** The next redirect waits for {@link #resume}. */
  Visit pauseAtRedirect() {
    pauses = true;
    return this;
  }

  Visit resume() throws Exception {
    assertNotNull(paused, document.text());
    pauses = false;
    return open(paused);
  }

  /** The status of one request, which may be a server's error. */
  int status(String url) throws Exception {
    return send("GET", url, "").statusCode();
  }

  Visit open(String url) throws Exception {
    return load("GET", url, "");
  }

  /** Sends the page's first form with its values, and with these pairs of name and value. */
  Visit submit(String... pairs) throws Exception {
    Element form = document.selectFirst("form[action]");
    assertNotNull(form, document.text());
    Map<String, String> fields = new HashMap<>();
    form.select("input[name]:not([type=checkbox])")
        .forEach(input -> fields.put(input.attr("name"), input.val()));
    for (int at = 0; at < pairs.length; at += 2) {
      fields.put(pairs[at], pairs[at + 1]);
    }
    return load(
        "POST",
        form.absUrl("action"),
        fields.entrySet().stream()
            .map(one -> one.getKey() + "=" + URLEncoder.encode(one.getValue(), UTF_8))
            .collect(Collectors.joining("&")));
  }

  Visit newPassword(String password) throws Exception {
    return submit("password-new", password, "password-confirm", password);
  }

  /** "in" after a login, and otherwise the name of the page, such as "otp". */
  String page() {
    return document.location().matches("[^?]*/realms/\\w+\\?.*&code=.*")
        ? "in"
        : document.body().attr("data-page-id").replace("login-", "");
  }

  /** Whether the login has reached its account, and was refused for having only one factor. */
  boolean lacksSecondFactor() {
    return page().equals("error") && document.text().contains("requires a second factor");
  }

  Document document() {
    return document;
  }

  private Visit load(String method, String url, String body) throws Exception {
    var response = send(method, url, body);
    assertTrue(response.statusCode() < 500, () -> url + ": " + Jsoup.parse(response.body()).text());
    document = Jsoup.parse(response.body(), url);
    String next = response.headers().firstValue("Location").orElse(null);
    paused = pauses ? next : null;
    return next == null || pauses ? this : open(next);
  }

  private HttpResponse<String> send(String method, String url, String body) throws Exception {
    String sent =
        cookies.entrySet().stream()
            .filter(
                one ->
                    URI.create(url).getPath().startsWith(one.getKey().path())
                        && !one.getValue().isEmpty())
            .map(one -> one.getKey().name() + "=" + one.getValue())
            .collect(Collectors.joining("; "));
    var response =
        Keycloak.send(
            method,
            url,
            body,
            "Content-Type",
            Keycloak.FORM,
            "Cookie",
            sent,
            "Accept",
            "text/html,*/*");
    for (String header : response.headers().allValues("Set-Cookie")) {
      String[] pair = header.split(";")[0].split("=", 2);
      cookies.put(new Cookie(header.replaceAll(".*Path=([^;]*).*", "$1"), pair[0]), pair[1]);
    }
    return response;
  }
}
