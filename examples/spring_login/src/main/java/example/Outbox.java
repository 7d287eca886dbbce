package example;

import java.io.IOException;
import java.io.UncheckedIOException;
import java.lang.System.Logger.Level;
import java.net.URI;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.StandardOpenOption;
import org.springframework.beans.factory.annotation.Value;
import org.springframework.stereotype.Component;
import org.springframework.web.util.UriComponentsBuilder;

/** Appends mails to a file. Your application sends them, and limits how many an address gets. */
@Component
class Outbox {
  private final String origin;
  private final Path file;

  Outbox(@Value("${sample.origin}") String origin, @Value("${sample.outbox}") String file) {
    this.origin = origin;
    this.file = Path.of(file).toAbsolutePath();
  }

  synchronized void send(String email, Link link) {
    URI address =
        UriComponentsBuilder.fromUriString(origin + "/password?account={a}&code={c}&returning={r}")
            .build(link.account(), link.code(), link.returning());
    String mail = "To: %s%nChoose your password:%n%s%n%n".formatted(email, address);
    try {
      Files.writeString(file, mail, StandardOpenOption.CREATE, StandardOpenOption.APPEND);
    } catch (IOException failed) {
      throw new UncheckedIOException(failed);
    }
    System.getLogger("outbox").log(Level.INFO, "There is a new mail in " + file);
  }
}
