package dev.holdfast.spring;

import java.io.ByteArrayInputStream;
import java.io.ByteArrayOutputStream;
import java.io.IOException;
import java.io.InvalidClassException;
import java.io.ObjectInputFilter;
import java.io.ObjectOutputStream;
import java.time.Duration;
import java.time.Instant;
import java.util.ArrayList;
import java.util.Collections;
import java.util.IdentityHashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Set;
import java.util.stream.Stream;
import org.springframework.core.ConfigurableObjectInputStream;
import org.springframework.core.NestedExceptionUtils;
import org.springframework.security.authentication.BadCredentialsException;
import org.springframework.security.authentication.UsernamePasswordAuthenticationToken;
import org.springframework.security.core.AuthenticationException;
import org.springframework.session.MapSession;
import org.springframework.session.Session;
import org.springframework.util.ClassUtils;

/**
 * The stored form of a session: a format byte, two times, the attributes, and a mark of the
 * cluster. It lacks the ID. A session of release 0.4.0 also lacks the mark.
 *
 * <p>Spring's own attributes need Java serialization. A filter admits only enums and listed
 * classes, so a program that can write the collection cannot make this one create other objects.
 */
final class SessionCodec {
  private static final int FORMAT = 1;
  private static final int TEXT_MAX = 1000;

  /** No array is longer than the largest item. */
  private static final String LIMITS = "maxdepth=20;maxarray=262144";

  private static final ObjectInputFilter SIZE = ObjectInputFilter.Config.createFilter(LIMITS);

  private static final Map<String, String> ALLOWED =
      Map.ofEntries(
          Map.entry(
              "java.lang.",
              "Boolean Byte Character Double Enum Float Integer Long Number Object Short String"
                  + " String$CaseInsensitiveComparator StringBuffer StringBuilder"
                  + " Exception RuntimeException StackTraceElement Throwable"),
          Map.entry("java.", "math.* time.* net.URI sql.Date sql.Time sql.Timestamp"),
          Map.entry(
              "java.util.",
              "AbstractMap$Simple* ArrayDeque ArrayList Arrays$ArrayList BitSet Calendar CollSer"
                  + " Collections$* Comparators$* Currency Date EnumMap EnumSet* GregorianCalendar"
                  + " HashMap HashSet Hashtable ImmutableCollections$* JumboEnumSet LinkedHashMap"
                  + " LinkedHashSet LinkedList Locale Properties RegularEnumSet"
                  + " SimpleTimeZone Stack TimeZone TreeMap TreeSet UUID Vector"),
          // The locks are part of the stored form of a ConcurrentHashMap.
          Map.entry(
              "java.util.concurrent.",
              "Concurrent* CopyOnWriteArray* atomic.AtomicBoolean atomic.AtomicInteger"
                  + " atomic.AtomicLong atomic.AtomicReference locks.AbstractOwnableSynchronizer"
                  + " locks.AbstractQueuedSynchronizer locks.ReentrantLock*"),
          Map.entry(
              "org.springframework.security.",
              "access.* authentication.** authorization.* cas.authentication.* core.**"
                  + " kerberos.authentication.* ldap.ppolicy.* ldap.userdetails.* oauth2.**"
                  + " saml2.** web.authentication.** web.csrf.* web.savedrequest.*"
                  + " web.webauthn.api.* web.webauthn.authentication.*"),
          Map.entry("jakarta.validation.", "constraints.Pattern$Flag"),
          Map.entry("org.hibernate.validator.", "constraints.**"),
          Map.entry("sun.util.calendar.", "ZoneInfo"),
          Map.entry("net.minidev.json.", "JSONArray JSONObject"),
          Map.entry(
              "org.springframework.",
              "context.support.DefaultMessageSourceResolvable validation.**"
                  + " util.LinkedCaseInsensitiveMap* util.LinkedMultiValueMap"
                  + " util.MultiValueMapAdapter web.servlet.FlashMap"
                  + " web.util.HttpSessionMutexListener$Mutex"
                  + " ui.ConcurrentModel ui.ExtendedModelMap ui.ModelMap"
                  // These call the @PreDestroy method of a session-scoped bean.
                  + " web.context.request.DestructionCallbackBindingListener"
                  + " beans.factory.support.DisposableBeanAdapter"
                  + " beans.factory.annotation.InitDestroyAnnotationBeanPostProcessor"
                  + " context.annotation.CommonAnnotationBeanPostProcessor"),
          Map.entry(
              "dev.holdfast.spring.",
              "HoldfastUser HoldfastOAuth2User HoldfastOidcUser PendingLogin"));

  /** The mark is a {@link SessionCollections#clusterMark}, or 0 if the session has none. */
  record Decoded(MapSession values, long clusterMark) {}

  private record OfClass(
      Class<?> serialClass, long arrayLength, long depth, long references, long streamBytes)
      implements ObjectInputFilter.FilterInfo {}

  /**
   * Spring keeps a failed login's exception in the session. Its request has the secrets that were
   * typed, so only the name is kept. Its cause can be of any class, so only the text is kept.
   */
  private final class WithPlainFailures extends ObjectOutputStream {
    private final Set<Object> causes = Collections.newSetFromMap(new IdentityHashMap<>());

    WithPlainFailures(ByteArrayOutputStream bytes) throws IOException {
      super(bytes);
      enableReplaceObject(true);
    }

    @Override
    protected Object replaceObject(Object next) {
      if (next instanceof AuthenticationException failure) {
        var type = new OfClass(failure.getClass(), -1, 0, 0, 0);
        String text = shortened(failure.getMessage());
        if (filter.checkInput(type) == ObjectInputFilter.Status.REJECTED
            || !Objects.equals(text, failure.getMessage())) {
          return new BadCredentialsException(text);
        }
        causes.add(failure.getCause());
        if (failure.getAuthenticationRequest() != null) {
          String name = shortened(failure.getAuthenticationRequest().getName());
          failure.setAuthenticationRequest(
              UsernamePasswordAuthenticationToken.unauthenticated(name, null));
        }
      } else if (next instanceof Throwable cause && causes.contains(cause)) {
        var plain = new RuntimeException(shortened(cause.getMessage()));
        plain.setStackTrace(new StackTraceElement[0]);
        return plain;
      }
      return next;
    }

    /** A visitor chooses the name, and a message may quote it. */
    private static String shortened(String text) {
      return text == null || text.length() <= TEXT_MAX ? text : text.substring(0, TEXT_MAX);
    }
  }

  private final ObjectInputFilter filter;
  private final ClassLoader loader;

  SessionCodec(List<String> further, ClassLoader loader) {
    List<String> patterns = new ArrayList<>();
    for (String pattern : further) {
      if (!pattern.matches("[\\w$]+(\\.[\\w$]+)*(\\.\\*\\*?)?")) {
        throw new IllegalArgumentException(
            "holdfast.session.allowed-classes: " + pattern + " is no class or package");
      }
      patterns.add(pattern);
    }
    ALLOWED.forEach(
        (prefix, names) -> Stream.of(names.split(" ")).map(prefix::concat).forEach(patterns::add));
    // Hashing a URL asks DNS for its host. But Spring keeps the issuer of a token as a URL.
    if (ClassUtils.isPresent("org.springframework.security.oauth2.core.ClaimAccessor", loader)) {
      patterns.add("java.net.URL");
    }
    filter = ObjectInputFilter.Config.createFilter(String.join(";", patterns) + ";!*");
    this.loader = loader;
  }

  /** Refuses what {@link #decode} would refuse, so the request that stores it gets the error. */
  byte[] encode(Session session, long clusterMark) {
    var bytes = new ByteArrayOutputStream();
    try (var out = new WithPlainFailures(bytes)) {
      out.writeByte(FORMAT);
      out.writeLong(session.getCreationTime().toEpochMilli());
      out.writeLong(session.getMaxInactiveInterval().toMillis());
      out.writeInt(session.getAttributeNames().size());
      for (String name : session.getAttributeNames()) {
        out.writeUTF(name);
        out.writeObject(session.getAttribute(name));
      }
      out.writeLong(clusterMark);
      out.flush();
      decode(session.getId(), bytes.toByteArray());
      return bytes.toByteArray();
    } catch (IOException refused) {
      throw new IllegalArgumentException("cannot store the session: " + refused, refused);
    }
  }

  Decoded decode(String id, byte[] stored) throws IOException {
    try (var in =
        new ConfigurableObjectInputStream(new ByteArrayInputStream(stored), loader, false)) {
      in.setObjectInputFilter(this::check);
      if (in.readByte() != FORMAT) {
        throw new IOException("its format is unknown");
      }
      MapSession session = new MapSession(id);
      session.setCreationTime(Instant.ofEpochMilli(in.readLong()));
      session.setMaxInactiveInterval(Duration.ofMillis(in.readLong()));
      for (int left = in.readInt(); left > 0; left--) {
        session.setAttribute(in.readUTF(), in.readObject());
      }
      return new Decoded(session, in.available() > 0 ? in.readLong() : 0);
    } catch (InvalidClassException | ClassNotFoundException | RuntimeException refused) {
      throw new IOException(NestedExceptionUtils.getMostSpecificCause(refused));
    }
  }

  /** The stream's own error would not name the class. */
  private ObjectInputFilter.Status check(ObjectInputFilter.FilterInfo next) {
    if (SIZE.checkInput(next) == ObjectInputFilter.Status.REJECTED) {
      throw new IllegalArgumentException("a value is too large or too deep: " + LIMITS);
    }
    Class<?> type = next.serialClass();
    // Each element of an array is checked by itself, and the stream refuses proxies.
    if (type == null || type.isArray() || type.isInterface() || type.isEnum()) {
      return ObjectInputFilter.Status.ALLOWED;
    }
    ObjectInputFilter.Status status = filter.checkInput(next);
    if (status == ObjectInputFilter.Status.REJECTED) {
      throw new IllegalArgumentException(type + " is not in holdfast.session.allowed-classes");
    }
    return status;
  }
}
