package dev.holdfast;

import com.google.protobuf.ByteString;
import io.grpc.ChannelCredentials;
import io.grpc.Grpc;
import io.grpc.InsecureChannelCredentials;
import io.grpc.ManagedChannel;
import io.grpc.ManagedChannelBuilder;
import io.grpc.TlsChannelCredentials;
import io.grpc.util.CertificateUtils;
import java.io.IOException;
import java.io.UncheckedIOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.security.GeneralSecurityException;
import java.security.PrivateKey;
import java.security.Signature;
import java.security.cert.X509Certificate;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import java.util.Objects;
import java.util.concurrent.TimeUnit;
import java.util.function.Supplier;

/** Opens channels with the current TLS files, or in plain text if there are none. */
final class Certificates {
  private static final System.Logger LOG = System.getLogger(Certificates.class.getName());
  private static final int RESPONSE_BYTES_MAX = 64 << 20;

  /** The contents of a certificate's file and of its key's file. */
  private record Identity(ByteString cert, ByteString key) {}

  private final Path ca;
  private final Path cert;
  private final Path key;
  private final String serverName;
  private ByteString authorities;

  /** Null without a certificate. */
  private Identity identity;

  /** The problems of the last renewal, which the log already has. */
  private List<String> reported = List.of();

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
      use(readAuthorities(), readIdentity());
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

  /**
   * Returns whether other files are in use now. An unusable file leaves the earlier one in use. A
   * certificate and its key change only together, so they may arrive in any order.
   */
  boolean renew() {
    List<String> problems = new ArrayList<>();
    ByteString newAuthorities = renewed(this::readAuthorities, authorities, problems);
    Identity newIdentity = renewed(this::readIdentity, identity, problems);
    if (!problems.isEmpty() && !problems.equals(reported)) {
      LOG.log(System.Logger.Level.WARNING, "keeping old TLS files: " + String.join("; ", problems));
    }
    reported = problems;
    if (newAuthorities.equals(authorities) && Objects.equals(newIdentity, identity)) {
      return false;
    }
    use(newAuthorities, newIdentity);
    return true;
  }

  private static <T> T renewed(Supplier<T> read, T old, List<String> problems) {
    try {
      return read.get();
    } catch (IllegalArgumentException unusable) {
      problems.add(unusable.getMessage());
      return old;
    }
  }

  private void use(ByteString newAuthorities, Identity newIdentity) {
    TlsChannelCredentials.Builder tls = TlsChannelCredentials.newBuilder();
    try {
      tls.trustManager(newAuthorities.newInput());
      if (newIdentity != null) {
        tls.keyManager(newIdentity.cert().newInput(), newIdentity.key().newInput());
      }
    } catch (IOException impossible) {
      throw new UncheckedIOException(impossible);
    }
    credentials = tls.build();
    authorities = newAuthorities;
    identity = newIdentity;
  }

  private ByteString readAuthorities() {
    ByteString pem = read(ca);
    if (!pem.equals(authorities)) {
      firstCertificate(ca, pem);
    }
    return pem;
  }

  private Identity readIdentity() {
    Identity now = cert == null ? null : new Identity(read(cert), read(key));
    if (now != null
        && !now.equals(identity)
        && !belongTogether(firstCertificate(cert, now.cert()), privateKey(now.key()))) {
      throw new IllegalArgumentException(key + " is not the key of the certificate " + cert);
    }
    return now;
  }

  private static X509Certificate firstCertificate(Path file, ByteString pem) {
    String problem = file + " has no certificate in PEM";
    try {
      return Arrays.stream(CertificateUtils.getX509Certificates(pem.newInput()))
          .findFirst()
          .orElseThrow(() -> new IllegalArgumentException(problem));
    } catch (GeneralSecurityException unusable) {
      // The parser's message is left out, because it may quote a key.
      throw new IllegalArgumentException(problem);
    }
  }

  private PrivateKey privateKey(ByteString pem) {
    try {
      return CertificateUtils.getPrivateKey(pem.newInput());
    } catch (IOException | GeneralSecurityException | IllegalArgumentException unusable) {
      // The parser's message is left out, because it may quote the key.
      throw new IllegalArgumentException(key + " has no PKCS #8 key (BEGIN PRIVATE KEY) in PEM");
    }
  }

  private static boolean belongTogether(X509Certificate certificate, PrivateKey secret) {
    try {
      // gRPC reads only these two kinds of key.
      Signature signature =
          Signature.getInstance(
              secret.getAlgorithm().equals("RSA") ? "SHA256withRSA" : "SHA256withECDSA");
      signature.initSign(secret);
      byte[] signed = signature.sign();
      signature.initVerify(certificate.getPublicKey());
      return signature.verify(signed);
    } catch (GeneralSecurityException ofAnotherKind) {
      return false;
    }
  }

  private static ByteString read(Path file) {
    try {
      return ByteString.copyFrom(Files.readAllBytes(file));
    } catch (IOException unreadable) {
      throw new IllegalArgumentException("cannot read " + file + ": " + unreadable, unreadable);
    }
  }
}
