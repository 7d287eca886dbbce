package dev.holdfast.testing;

import java.io.IOException;
import java.net.InetAddress;
import java.net.ServerSocket;
import java.net.Socket;
import java.util.List;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.atomic.AtomicInteger;

/** A proxy on loopback. A connection stays with the node that was chosen when it began. */
final class Balancer implements AutoCloseable {
  private final ServerSocket listener = new ServerSocket(0, 50, InetAddress.getLoopbackAddress());
  private final List<Socket> sockets = new CopyOnWriteArrayList<>();
  private final AtomicInteger connections = new AtomicInteger();
  private final ExecutorService threads = Executors.newCachedThreadPool();
  private volatile String node;

  /** With null as the node, it accepts connections and stays silent. */
  Balancer(String node) throws IOException {
    this.node = node;
    threads.submit(this::accept);
  }

  String address() {
    return "127.0.0.1:" + listener.getLocalPort();
  }

  int connections() {
    return connections.get();
  }

  void choose(String address) {
    node = address;
  }

  @Override
  public void close() throws IOException {
    listener.close();
    for (Socket socket : sockets) {
      socket.close();
    }
    threads.shutdown();
  }

  /** It ends with an exception when the listener is closed. */
  private Void accept() throws IOException {
    while (true) {
      Socket client = listener.accept();
      sockets.add(client);
      String chosen = node;
      connections.incrementAndGet();
      if (chosen != null) {
        Socket server =
            new Socket(InetAddress.getLoopbackAddress(), Integer.parseInt(chosen.split(":")[1]));
        sockets.add(server);
        threads.submit(() -> copy(client, server));
        threads.submit(() -> copy(server, client));
      }
    }
  }

  private static long copy(Socket from, Socket to) throws IOException {
    try (to) {
      to.setTcpNoDelay(true);
      return from.getInputStream().transferTo(to.getOutputStream());
    }
  }
}
