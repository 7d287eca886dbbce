package dev.holdfast.keycloak;

import java.util.Objects;
import java.util.Set;
import org.keycloak.authentication.AuthenticationProcessor;
import org.keycloak.authentication.AuthenticatorUtil;
import org.keycloak.models.AuthenticationExecutionModel;
import org.keycloak.models.KeycloakSession;
import org.keycloak.models.RealmModel;
import org.keycloak.models.utils.AuthenticationFlowResolver;
import org.keycloak.sessions.AuthenticationSessionModel;
import org.keycloak.utils.CredentialHelper;

/** Looks ahead in the authentication flow of the current request. */
record Flows(KeycloakSession session, RealmModel realm) {
  /** Whether the flow has an enabled step for one of these types of credential. */
  boolean asksFor(Set<String> types) {
    AuthenticationSessionModel login = session.getContext().getAuthenticationSession();
    if (login == null) {
      return false;
    }
    String step = login.getAuthNote(AuthenticationProcessor.CURRENT_AUTHENTICATION_EXECUTION);
    AuthenticationExecutionModel current =
        step == null ? null : realm.getAuthenticationExecutionById(step);
    if (current != null) {
      return asksFor(types, AuthenticatorUtil.getTopParentFlow(realm, current).getId());
    }
    // Only a step that shows a page is noted.
    return "token".equals(login.getAuthNote(AuthenticationProcessor.CURRENT_FLOW_PATH))
        && asksFor(types, AuthenticationFlowResolver.resolveDirectGrantFlow(login).getId());
  }

  private boolean asksFor(Set<String> types, String flowId) {
    return realm
        .getAuthenticationExecutionsStream(flowId)
        .filter(step -> !step.isDisabled())
        .anyMatch(
            step ->
                step.isAuthenticatorFlow()
                    ? asksFor(types, step.getFlowId())
                    : types.contains(typeOf(step)));
  }

  private String typeOf(AuthenticationExecutionModel step) {
    var factory =
        CredentialHelper.getConfigurableAuthenticatorFactory(session, step.getAuthenticator());
    return factory == null ? "" : Objects.toString(factory.getReferenceCategory(), "");
  }
}
