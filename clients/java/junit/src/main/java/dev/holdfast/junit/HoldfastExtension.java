package dev.holdfast.junit;

import com.google.protobuf.Duration;
import dev.holdfast.Holdfast;
import dev.holdfast.v1.Collection;
import dev.holdfast.v1.CollectionOwner;
import dev.holdfast.v1.CreateRealmRequest;
import dev.holdfast.v1.DeleteRealmRequest;
import dev.holdfast.v1.RealmServiceGrpc;
import java.util.HashMap;
import java.util.Map;
import java.util.UUID;
import org.junit.jupiter.api.extension.ExtensionContext;
import org.junit.jupiter.api.extension.ExtensionContext.Namespace;
import org.junit.jupiter.api.extension.ParameterContext;
import org.junit.jupiter.api.extension.ParameterResolver;

/**
 * Gives each test an empty realm of its own, through a parameter of the type {@link Holdfast}. All
 * tests share one {@link TestNode}, which can also be a parameter. A test and its {@code
 * BeforeEach} methods get the same realm.
 */
public final class HoldfastExtension implements ParameterResolver {
  private final Map<String, Collection> collections = new HashMap<>();

  /** For {@code ExtendWith}. The realms have no collections. */
  public HoldfastExtension() {
    this(new String[0]);
  }

  /** For {@code RegisterExtension}. The realms have these collections of items. */
  public HoldfastExtension(String... collections) {
    for (String name : collections) {
      this.collections.put(name, Collection.getDefaultInstance());
    }
  }

  /** A copy whose realms also own these collections. Their items need no account and no expiry. */
  public HoldfastExtension withRealmCollections(String... names) {
    var rules =
        Collection.newBuilder()
            .setOwner(CollectionOwner.COLLECTION_OWNER_REALM)
            .setNoPersonalData(true);
    return with(rules, names);
  }

  /** A copy whose realms also have these collections of sessions, which last an hour by default. */
  public HoldfastExtension withSessions(String... names) {
    var hour = Duration.newBuilder().setSeconds(3600);
    return with(Collection.newBuilder().setSessions(true).setDefaultTtl(hour), names);
  }

  private HoldfastExtension with(Collection.Builder rules, String... names) {
    HoldfastExtension copy = new HoldfastExtension();
    copy.collections.putAll(collections);
    for (String name : names) {
      copy.collections.put(name, rules.build());
    }
    return copy;
  }

  @Override
  public boolean supportsParameter(ParameterContext parameter, ExtensionContext context) {
    Class<?> type = parameter.getParameter().getType();
    return type == Holdfast.class || type == TestNode.class;
  }

  @Override
  public Object resolveParameter(ParameterContext parameter, ExtensionContext context) {
    TestNode node =
        context
            .getRoot()
            .getStore(Namespace.create(HoldfastExtension.class))
            .getOrComputeIfAbsent(TestNode.class, key -> new TestNode(), TestNode.class);
    if (parameter.getParameter().getType() == TestNode.class) {
      return node;
    }
    // A store also finds the entries of its parents, so the key names the test.
    return context
        .getStore(Namespace.create(HoldfastExtension.class))
        .getOrComputeIfAbsent(context.getUniqueId(), key -> create(node), Realm.class)
        .client();
  }

  private Realm create(TestNode node) {
    String id = "test-" + UUID.randomUUID();
    Holdfast client = node.settings().realm(id).connect();
    var request = CreateRealmRequest.newBuilder();
    request.getRealmBuilder().setName(client.realmName());
    request.getRealmBuilder().getConfigBuilder().putAllCollections(collections);
    request.getUpdateMaskBuilder().addPaths("config.collections");
    client.call(RealmServiceGrpc.getCreateRealmMethod(), request.build());
    return new Realm(id, client, node);
  }

  /** JUnit closes it after the test. A node has room for only 1,000 realms. */
  private record Realm(String id, Holdfast client, TestNode node) implements AutoCloseable {
    @Override
    public void close() {
      client.close();
      // The test may have closed its own client.
      try (Holdfast admin = node.settings().connect()) {
        admin.call(
            RealmServiceGrpc.getDeleteRealmMethod(),
            DeleteRealmRequest.newBuilder()
                .setName(client.realmName())
                .setConfirm(id)
                .setGrace(Duration.getDefaultInstance())
                .build());
      }
    }
  }
}
