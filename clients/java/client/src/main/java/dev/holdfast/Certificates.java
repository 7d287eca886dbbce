package dev.holdfast;

import io.grpc.ChannelCredentials;
import io.grpc.Grpc;
import io.grpc.InsecureChannelCredentials;
import io.grpc.ManagedChannel;
import io.grpc.ManagedChannelBuilder;
import io.grpc.TlsChannelCredentials;
import io.grpc.util.CertificateUtils;
import java.io.ByteArrayInputStream;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.security.GeneralSecurityException;
import java.util.Arrays;
import java.util.concurrent.TimeUnit;

/** Opens channels with the current TLS files, or in plain text if there are none. */
final class Certificates {
  private static final System.Logger LOG = System.getLogger(Certificates.class.getName());
  private static final int RESPONSE_BYTES_MAX = 64 << 20;

  private final Path ca;
  private final Path cert;
  private final Path key;
  private final String serverName;
  private byte[][] contents;
  private volatile ChannelCredentials credentials = InsecureChannelCredentials.create();

  Certificates(Settings settings) {
    ca = settings.tlsCa;
    cert = settings.tlsCert;
    key = settings.tlsKey;
    serverName = settings.tlsServerName;
    if ((cert == null) != (key == null)) {
      throw new IllegalArgumentException("a TLS certificate and its key must be given together");
    }
    if (ca == null && (cert != null || serverName != null)) {
      throw new IllegalArgumentException("TLS needs the CA certificates (HOLDFAST_TLS_CA)");
    }
    if (hasTls()) {
      load();
    }
  }

  boolean hasTls() {
    return ca != null;
  }

  ManagedChannel open(String host, int port) {
    ManagedChannelBuilder<?> channel = Grpc.newChannelBuilderForAddress(host, port, credentials);
    if (serverName != null) {
      channel.overrideAuthority(serverName);
    }
    // Calls repeat their attempts themselves, and their callbacks never block.
    return channel
        .disableRetry()
        .disableServiceConfigLookUp()
        .directExecutor()
        .maxInboundMessageSize(RESPONSE_BYTES_MAX)
        .keepAliveTime(10, TimeUnit.SECONDS)
        .keepAliveTimeout(5, TimeUnit.SECONDS)
        .build();
  }

  /** Returns whether the files have changed. Unusable files leave the earlier ones in use. */
  boolean renew() {
    try {
      return load();
    } catch (IllegalArgumentException unusable) {
      LOG.log(System.Logger.Level.WARNING, "keeping the old TLS files: " + unusable.getMessage());
      return false;
    }
  }

  private boolean load() {
    byte[][] now = {read(ca), read(cert), read(key)};
    if (Arrays.deepEquals(now, contents)) {
      return false;
    }
    Path checked = ca;
    try {
      TlsChannelCredentials.Builder tls = TlsChannelCredentials.newBuilder();
      checkCertificates(now[0]);
      tls.trustManager(new ByteArrayInputStream(now[0]));
      if (cert != null) {
        checked = cert;
        checkCertificates(now[1]);
        checked = key;
        CertificateUtils.getPrivateKey(new ByteArrayInputStream(now[2]));
        tls.keyManager(new ByteArrayInputStream(now[1]), new ByteArrayInputStream(now[2]));
      }
      credentials = tls.build();
    } catch (IOException | GeneralSecurityException | IllegalArgumentException unusable) {
      // The parser's message is left out, because it may quote the key.
      throw new IllegalArgumentException(
          checked
              + " has no "
              + (checked == key ? "PKCS #8 key (BEGIN PRIVATE KEY)" : "certificate")
              + " in PEM");
    }
    contents = now;
    return true;
  }

  private static void checkCertificates(byte[] pem) throws GeneralSecurityException {
    if (CertificateUtils.getX509Certificates(new ByteArrayInputStream(pem)).length == 0) {
      throw new GeneralSecurityException();
    }
  }

  private static byte[] read(Path file) {
    try {
      return file == null ? null : Files.readAllBytes(file);
    } catch (IOException unreadable) {
      throw new IllegalArgumentException("cannot read " + file + ": " + unreadable, unreadable);
    }
  }
}
