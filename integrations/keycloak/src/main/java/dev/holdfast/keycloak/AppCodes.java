package dev.holdfast.keycloak;

import org.keycloak.credential.CredentialInput;
import org.keycloak.credential.CredentialProviderFactory;
import org.keycloak.credential.OTPCredentialProvider;
import org.keycloak.credential.OTPCredentialProviderFactory;
import org.keycloak.models.KeycloakSession;
import org.keycloak.models.RealmModel;
import org.keycloak.models.UserCredentialModel;
import org.keycloak.models.UserModel;

/**
 * Replaces Keycloak's check of one-time codes. The password grant calls it directly, so Holdfast
 * would neither count a wrong code nor use up a right one.
 */
public final class AppCodes extends OTPCredentialProviderFactory
    implements CredentialProviderFactory<OTPCredentialProvider> {
  @Override
  public OTPCredentialProvider create(KeycloakSession current) {
    return new OTPCredentialProvider(current) {
      @Override
      public boolean isValid(RealmModel realm, UserModel user, CredentialInput input) {
        return new Users(current)
            .account(realm, user)
            .map(
                own ->
                    own.credentials()
                        .isValid(
                            new UserCredentialModel(
                                input.getCredentialId(), getType(), input.getChallengeResponse())))
            .orElseGet(() -> super.isValid(realm, user, input));
      }
    };
  }

  @Override
  public int order() {
    return super.order() + 1;
  }
}
