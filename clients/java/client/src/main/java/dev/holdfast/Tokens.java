package dev.holdfast;

import io.grpc.Metadata;
import io.grpc.Status.Code;
import java.io.IOException;
import java.io.InputStream;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Objects;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Executor;
import java.util.concurrent.TimeUnit;
import java.util.function.Consumer;
import java.util.function.Supplier;
import java.util.regex.Pattern;

/** Gives each attempt its bearer token, from a file or from the application's supplier. */
final class Tokens {
  private static final Metadata.Key<String> AUTHORIZATION =
      Metadata.Key.of("authorization", Metadata.ASCII_STRING_MARSHALLER);

  /** A wrong path must not send a password or a key. */
  private static final Pattern JWT = Pattern.compile("[\\w-]+\\.[\\w-]+\\.[\\w-]*");

  private static final int BYTES_MAX = 64 << 10;
  private static final long FILE_AGE_NS_MAX = TimeUnit.SECONDS.toNanos(1);

  /** A supplier may wait for its issuer, which must stop neither the network nor the timer. */
  private static final Executor THREADS = new CallbackThreads();

  /** A token, the reason why there is none, or neither for a client without tokens. */
  record Token(String text, Failure failure) {
    static final Token NONE = new Token(null, null);

    Metadata addTo(Metadata headers) {
      if (text != null) {
        headers.put(AUTHORIZATION, "Bearer " + text);
      }
      return headers;
    }

    @Override
    public String toString() {
      return "(a token)";
    }
  }

  private final Path file;
  private final Supplier<String> supplier;
  private Token cached;
  private long readNs;

  Tokens(Settings settings) {
    file = settings.tokenFile;
    supplier = settings.tokenSupplier;
    if ((file != null || supplier != null) && settings.tlsCa == null) {
      throw new IllegalArgumentException(
          "a token needs TLS: give the CA certificates (HOLDFAST_TLS_CA)");
    }
  }

  /** Passes the current token on. {@code expired} is one that a node has just refused, or null. */
  void get(Token expired, Consumer<Token> then) {
    if (supplier == null) {
      then.accept(file == null ? Token.NONE : ofFile(expired));
      return;
    }
    CompletableFuture.supplyAsync(() -> parse(supplier.get(), "the token supplier"), THREADS)
        .exceptionally(error -> missing("the token supplier has failed: " + Pending.unwrap(error)))
        .thenAccept(then);
  }

  private synchronized Token ofFile(Token expired) {
    if (cached == null || cached.equals(expired) || System.nanoTime() - readNs >= FILE_AGE_NS_MAX) {
      String source = "the token file " + file;
      try (InputStream in = Files.newInputStream(file)) {
        cached = parse(new String(in.readNBytes(BYTES_MAX + 1), StandardCharsets.UTF_8), source);
      } catch (IOException unreadable) {
        cached = missing("cannot read " + source + ": " + unreadable);
      }
      readNs = System.nanoTime();
    }
    return cached;
  }

  private static Token parse(String given, String source) {
    String whole = Objects.toString(given, "");
    String text = whole.substring(whole.startsWith("\uFEFF") ? 1 : 0).strip();
    if (text.isEmpty()) {
      return missing(source + " gave an empty token");
    }
    return whole.length() <= BYTES_MAX && JWT.matcher(text).matches()
        ? new Token(text, null)
        : missing(source + " gave no JSON Web Token");
  }

  /** An exception may quote a token, and so may a path that was set by mistake. */
  private static Token missing(String why) {
    String safe = why.replaceAll("eyJ[\\w.-]+", "(a token)");
    return new Token(null, Failure.local(Code.UNAUTHENTICATED, safe));
  }
}
