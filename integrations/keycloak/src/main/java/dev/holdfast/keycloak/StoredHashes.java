package dev.holdfast.keycloak;

import dev.holdfast.passwords.Passwords;
import org.keycloak.Config;
import org.keycloak.credential.hash.PasswordHashProvider;
import org.keycloak.credential.hash.PasswordHashProviderFactory;
import org.keycloak.models.KeycloakSession;
import org.keycloak.models.KeycloakSessionFactory;
import org.keycloak.models.PasswordPolicy;
import org.keycloak.models.credential.PasswordCredentialModel;

/** Lets Keycloak's password policies compare a new password with hashes from Holdfast. */
public final class StoredHashes implements PasswordHashProviderFactory, PasswordHashProvider {
  static final String ID = "holdfast";

  static PasswordCredentialModel model(String hash) {
    return PasswordCredentialModel.createFromValues(ID, new byte[0], -1, hash);
  }

  @Override
  public PasswordCredentialModel encodedCredential(String password, int iterations) {
    return model(Passwords.hash(password));
  }

  @Override
  public boolean verify(String password, PasswordCredentialModel stored) {
    try {
      return Passwords.matches(password, stored.getPasswordSecretData().getValue());
    } catch (IllegalArgumentException unknown) {
      // Its owner needs a new password, which this must not prevent. A login logs the cause.
      return false;
    }
  }

  @Override
  public boolean policyCheck(PasswordPolicy policy, PasswordCredentialModel stored) {
    return !Passwords.isOutdated(stored.getPasswordSecretData().getValue());
  }

  @Override
  public String getId() {
    return ID;
  }

  @Override
  public PasswordHashProvider create(KeycloakSession session) {
    return this;
  }

  @Override
  public void init(Config.Scope config) {}

  @Override
  public void postInit(KeycloakSessionFactory sessions) {}

  @Override
  public void close() {}
}
