package dev.holdfast.keycloak;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.io.PrintStream;
import java.io.UncheckedIOException;
import java.net.InetAddress;
import java.net.ServerSocket;
import java.net.Socket;
import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import java.util.regex.Pattern;
import java.util.stream.Collectors;

/** A mail server on loopback that keeps the last link for each recipient. */
final class Mailbox {
  private static final Pattern LINK = Pattern.compile("^http://\\S+$");

  final Map<String, String> links = new ConcurrentHashMap<>();
  private final ServerSocket server = new ServerSocket(0, 8, InetAddress.getLoopbackAddress());

  Mailbox() throws IOException {
    Thread thread = new Thread(this::serve, "mailbox");
    thread.setDaemon(true);
    thread.start();
  }

  int port() {
    return server.getLocalPort();
  }

  private void serve() {
    while (true) {
      try (Socket socket = server.accept()) {
        receive(
            new BufferedReader(new InputStreamReader(socket.getInputStream(), UTF_8)),
            new PrintStream(socket.getOutputStream(), true, UTF_8));
      } catch (IOException failed) {
        throw new UncheckedIOException(failed);
      }
    }
  }

  private void receive(BufferedReader in, PrintStream out) throws IOException {
    String recipient = "";
    out.print("220 ready\r\n");
    for (String line = in.readLine(); line != null; line = in.readLine()) {
      if (line.startsWith("RCPT")) {
        recipient = line.replaceAll(".*<|>.*", "");
      } else if (line.equals("DATA")) {
        out.print("354 go on\r\n");
        String mail =
            in.lines().takeWhile(one -> !one.equals(".")).collect(Collectors.joining("\n"));
        links.put(
            recipient,
            mail.replace("=\n", "")
                .replace("=3D", "=")
                .lines()
                .filter(LINK.asPredicate())
                .findFirst()
                .orElse(mail));
      }
      out.print(line.equals("QUIT") ? "221 bye\r\n" : "250 ok\r\n");
    }
  }
}
