package dev.holdfast.testing;

import dev.holdfast.Holdfast;
import dev.holdfast.v1.GetRealmRequest;
import dev.holdfast.v1.RealmConfig;
import dev.holdfast.v1.RealmServiceGrpc;
import dev.holdfast.v1.UpdateRealmRequest;
import java.util.function.Consumer;

/** The rules that tests give to their realms. */
final class Realms {
  private Realms() {}

  /** Sets those rules of the client's realm that {@code rules} sets. */
  static void configure(Holdfast holdfast, Consumer<RealmConfig.Builder> rules) {
    var get = GetRealmRequest.newBuilder().setName(holdfast.realmName()).build();
    String etag = holdfast.call(RealmServiceGrpc.getGetRealmMethod(), get).getRealm().getEtag();
    var request = UpdateRealmRequest.newBuilder().setEtag(etag);
    var config = request.getRealmBuilder().setName(holdfast.realmName()).getConfigBuilder();
    rules.accept(config);
    for (var field : config.getAllFields().keySet()) {
      request.getUpdateMaskBuilder().addPaths("config." + field.getName());
    }
    holdfast.call(RealmServiceGrpc.getUpdateRealmMethod(), request.build());
  }
}
