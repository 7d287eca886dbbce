package dev.holdfast.keycloak;

import static dev.holdfast.keycloak.People.PASSWORD;
import static dev.holdfast.keycloak.People.user;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.node.ObjectNode;
import dev.holdfast.v1.IdentifierKind;
import java.nio.file.Files;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.Parameter;
import org.junit.jupiter.params.ParameterizedClass;
import org.junit.jupiter.params.provider.MethodSource;

/** The steps that admit by a name alone, in a plain realm and with the provider. */
@ParameterizedClass
@MethodSource("realms")
class NamesIT {
  private static final String DETECT = "idp-detect-existing-broker-user";
  private static final String LINK = "idp-auto-link";

  @Parameter Realm realm;

  static List<Realm> realms() throws Exception {
    Realm.of("social", false)
        .load(
            user("by-address", "email", "anna@example.com"),
            user("berta", "id", "social-berta", "email", "elsewhere@example.com"),
            user("by-spelling", "email", "tess@example.com"),
            user("weiss"),
            user("by-second", "email", "second@example.com"),
            user("by-proof", "email", "ross@example.com"),
            user("4711"),
            user("4712"));
    Keycloak.shared().cluster.command("cert", "create-client", "gross");
    Keycloak.shared().cluster.command("cert", "create-client", "klein");
    return List.of(Realm.of("plain", false), Realm.of("held", true));
  }

  @AfterEach
  void restoreTheFlow() throws Exception {
    linkWith("first broker login");
  }

  @Test
  void onlyTheShownNameOrAddressGetsAnAutomaticLink() throws Exception {
    realm.load(
        user("anna", "email", "Anna@example.com"),
        user("berta"),
        user("tessa", "email", "teß@example.com"),
        user("white", "username", "weiß"),
        user("dora"));
    if (realm.store() != null) {
      realm
          .holdfast()
          .accounts()
          .update(
              "dora",
              draft ->
                  draft
                      .account()
                      .addIdentifiersBuilder()
                      .setKind(IdentifierKind.IDENTIFIER_KIND_EMAIL)
                      .setValue("second@example.com"));
    }
    realm.createFlow("existing", "REQUIRED", DETECT, LINK);
    linkWith("existing");
    List<String> admitted = new ArrayList<>();
    for (String name : List.of("by-address", "berta", "by-spelling", "weiss", "by-second")) {
      if (realm.social(name).page().equals("in")) {
        admitted.add(name);
      }
    }
    assertEquals(List.of("by-address", "berta"), admitted);
  }

  @Test
  void anotherSpellingGoesOnToAStepWithAProof() throws Exception {
    realm.load(user("rosa", "email", "roß@example.com"));
    realm.createFlow(
        "either", "ALTERNATIVE", "idp-create-user-if-unique", LINK, "idp-username-password-form");
    linkWith("either");
    Visit visit = realm.social("by-proof");
    assertFalse(isLinked("rosa"));
    // Plain Keycloak has created another user.
    if (realm.store() != null) {
      visit.submit("username", "rosa", "password", PASSWORD);
    }
    assertEquals("in", visit.page());
    assertEquals(realm.store() != null, isLinked("rosa"));
  }

  /** Holdfast refuses a name of digits, so only the provider lets these people edit a profile. */
  @Test
  void anEditedProfileDoesNotChooseTheUser() throws Exception {
    realm.load(user("chosen"), user("numbered", "email", "4712@example.com"));
    realm.createFlow("reviewed", "REQUIRED", "idp-review-profile", DETECT, LINK);
    linkWith("reviewed");
    Visit stranger = realm.social("4711");
    Visit owner = realm.social("4712");
    if (realm.store() != null) {
      stranger
          .submit("username", "4713", "email", "chosen@example.com")
          .submit("username", "chosen");
      owner.submit("username", "any-name");
    }
    assertEquals(List.of("error", "in"), List.of(stranger.page(), owner.page()));
    assertEquals(List.of(false, true), List.of(isLinked("chosen"), isLinked("numbered")));
  }

  @Test
  void aCertificateNeedsTheShownName() throws Exception {
    realm.load(user("klein"), user("large", "username", "groß"));
    JsonNode steps = realm.createFlow("certified", "REQUIRED", "direct-grant-auth-x509-username");
    realm.admin(
        "POST",
        "/authentication/executions/" + steps.at("/0/id").asText() + "/config",
        """
        {"alias": "by name", "config": {
          "x509-cert-auth.mapping-source-selection": "Subject's Common Name",
          "x509-cert-auth.mapper-selection": "Username or Email",
          "x509-cert-auth.revalidate-certificate-enabled": "false"}}
        """);
    realm.admin("PUT", "", Map.of("directGrantFlow", "certified"));
    try {
      assertEquals(List.of("in", "invalid_grant"), List.of(present("klein"), present("gross")));
    } finally {
      realm.admin("PUT", "", Map.of("directGrantFlow", "direct grant"));
    }
  }

  /** Asks for tokens as a proxy does that has checked this certificate. */
  private String present(String name) throws Exception {
    String pem = Files.readString(realm.keycloak().directory.resolve(name + ".pem"));
    var response =
        Keycloak.send(
            "POST",
            realm.keycloak().address + "/realms/" + realm + "/protocol/openid-connect/token",
            "client_id=web&grant_type=password",
            "Content-Type",
            Keycloak.FORM,
            "Client-Cert",
            ":" + pem.split("-----")[2].replaceAll("\\s", "") + ":");
    JsonNode answer = Keycloak.JSON.readTree(response.body());
    return answer.has("access_token") ? "in" : answer.required("error").asText();
  }

  private void linkWith(String flow) throws Exception {
    String path = "/identity-provider/instances/google";
    realm.admin(
        "PUT",
        path,
        ((ObjectNode) realm.admin("GET", path, "")).put("firstBrokerLoginFlowAlias", flow));
  }

  private boolean isLinked(String name) throws Exception {
    return !realm.admin("GET", realm.path(name) + "/federated-identity", "").isEmpty();
  }
}
