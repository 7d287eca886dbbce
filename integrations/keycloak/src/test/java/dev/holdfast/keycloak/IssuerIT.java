package dev.holdfast.keycloak;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.holdfast.Holdfast;
import dev.holdfast.HoldfastException.Denied;
import dev.holdfast.Settings;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import org.junit.jupiter.api.Test;

/** Keycloak issues the tokens of Holdfast's callers. The nodes find its keys through discovery. */
class IssuerIT {
  private Keycloak keycloak;

  @Test
  void aPersonsTokenGetsItsRoleOnlyWithTheRightAudience() throws Exception {
    keycloak = Keycloak.shared();
    var people = keycloak.admin("GET", "/master/users?exact=true&username=admin", "");
    String caller = "token:sso:" + people.get(0).get("id").asText();
    keycloak.cluster.command("access", "set", caller + "=reader");
    Settings settings = keycloak.cluster.settings().tlsCert(null).tlsKey(null);

    Path file = logInFor("holdfast");
    try (Holdfast person = settings.tokenFile(file).connect()) {
      assertTrue(person.accounts().get("absent").isEmpty());
      Denied denied = assertThrows(Denied.class, () -> person.accounts().delete("absent"));
      assertEquals("ROLE_MISSING", denied.reason());
    }
    try (Holdfast person = settings.tokenFile(logInFor("billing")).connect()) {
      Denied denied = assertThrows(Denied.class, () -> person.accounts().get("absent"));
      assertEquals("TOKEN_INVALID", denied.reason());
      assertTrue(denied.metadata().get("cause").contains("audience"), denied.metadata().toString());
    }

    // The provider calls under the token's name, too.
    var component = keycloak.component("default", "keycloak");
    var config = component.withObject("/config").remove(List.of("tls_cert", "tls_key"));
    config.putArray("token_file").add(file.toString());
    String refusal = keycloak.refusal("POST", "/master/components", component);
    assertTrue(refusal.contains("ROLE_MISSING") && refusal.contains(caller), refusal);
    assertFalse(keycloak.log().contains(Files.readString(file)));
  }

  /** Returns a file with the administrator's token for this audience. */
  private Path logInFor(String audience) throws Exception {
    keycloak.admin(
        "POST",
        "/master/clients",
        """
        {"clientId": "%1$s", "publicClient": true, "directAccessGrantsEnabled": true,
         "fullScopeAllowed": false,
         "protocolMappers": [{"name": "audience", "protocol": "openid-connect",
           "protocolMapper": "oidc-audience-mapper",
           "config": {"included.custom.audience": "%1$s", "access.token.claim": "true"}}]}
        """
            .formatted(audience));
    String form = "grant_type=password&username=admin&password=admin&client_id=" + audience;
    var response = keycloak.token("master", form);
    assertEquals(200, response.statusCode(), response.body());
    return Files.writeString(
        keycloak.directory.resolve(audience + ".token"),
        Keycloak.JSON.readTree(response.body()).get("access_token").asText());
  }
}
