package dev.holdfast.spring;

import com.google.protobuf.Duration;
import com.google.protobuf.FieldMask;
import dev.holdfast.Holdfast;
import dev.holdfast.Settings;
import dev.holdfast.junit.TestNode;
import dev.holdfast.v1.Collection;
import dev.holdfast.v1.CollectionOwner;
import dev.holdfast.v1.CreateRealmRequest;
import dev.holdfast.v1.RealmServiceGrpc;
import java.util.Optional;
import java.util.UUID;
import org.springframework.beans.factory.ObjectProvider;
import org.springframework.boot.autoconfigure.AutoConfiguration;
import org.springframework.boot.autoconfigure.condition.ConditionalOnBean;
import org.springframework.boot.autoconfigure.condition.ConditionalOnClass;
import org.springframework.boot.autoconfigure.condition.ConditionalOnMissingBean;
import org.springframework.boot.testcontainers.service.connection.ServiceConnection;
import org.springframework.context.annotation.Bean;

/**
 * Connects a test to its {@link TestNode} bean, in a new realm with the collections of sessions.
 * Spring Boot itself follows {@link ServiceConnection} only for containers.
 */
@AutoConfiguration(before = HoldfastAutoConfiguration.class)
@ConditionalOnClass({TestNode.class, ServiceConnection.class})
public class HoldfastTestNodeAutoConfiguration {
  @Bean
  @ConditionalOnBean(value = TestNode.class, annotation = ServiceConnection.class)
  @ConditionalOnMissingBean
  Holdfast holdfast(
      TestNode node,
      HoldfastProperties properties,
      ObjectProvider<SettingsCustomizer> customizers) {
    Settings settings = node.settings();
    Optional.ofNullable(properties.timeout()).ifPresent(settings::timeout);
    customizers.orderedStream().forEach(one -> one.customize(settings));
    // No customizer may lead a test to a real cluster.
    settings.endpoints(node.endpoint()).adminEndpoints(node.adminEndpoint());
    Holdfast holdfast = settings.realm("test-" + UUID.randomUUID()).connect();
    var sessions = Collection.newBuilder().setUniqueKeys(true).setSessions(true);
    sessions.setDefaultTtl(Duration.newBuilder().setSeconds(1_800));
    var request = CreateRealmRequest.newBuilder();
    request
        .setUpdateMask(FieldMask.newBuilder().addPaths("config.collections"))
        .getRealmBuilder()
        .setName(holdfast.realmName())
        .getConfigBuilder()
        .putCollections(properties.session().collection(), sessions.build())
        .putCollections(
            properties.session().guestCollection(),
            Collection.newBuilder()
                .setOwner(CollectionOwner.COLLECTION_OWNER_REALM)
                .setTtlMax(
                    Duration.newBuilder().setSeconds(SessionCollections.GUEST_TTL_MAX.toSeconds()))
                .build());
    holdfast.call(RealmServiceGrpc.getCreateRealmMethod(), request.build());
    return holdfast;
  }
}
