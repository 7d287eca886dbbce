package dev.holdfast.keycloak;

import jakarta.ws.rs.core.MultivaluedHashMap;
import java.lang.reflect.InvocationTargetException;
import java.lang.reflect.Proxy;
import org.keycloak.WebAuthnConstants;
import org.keycloak.authentication.AuthenticationFlowContext;
import org.keycloak.authentication.Authenticator;
import org.keycloak.authentication.authenticators.browser.WebAuthnAuthenticator;
import org.keycloak.authentication.authenticators.browser.WebAuthnAuthenticatorFactory;
import org.keycloak.http.HttpRequest;
import org.keycloak.models.KeycloakSession;

/**
 * Replaces Keycloak's step for a security key, so that keys work after an import or a merge.
 *
 * <p>Such a key sends the user's former ID, which Keycloak refuses. That ID is optional and not
 * signed, and an earlier step has found the user, so it is left out. The key must still be the
 * user's.
 */
public final class SecurityKeys extends WebAuthnAuthenticatorFactory {
  @Override
  public Authenticator create(KeycloakSession current) {
    return new WebAuthnAuthenticator(current) {
      @Override
      public void action(AuthenticationFlowContext context) {
        boolean isAccount =
            new Users(current).account(context.getRealm(), context.getUser()).isPresent();
        super.action(isAccount ? withoutHandle(context) : context);
      }
    };
  }

  @Override
  public int order() {
    return super.order() + 1;
  }

  private static AuthenticationFlowContext withoutHandle(AuthenticationFlowContext context) {
    var form =
        new MultivaluedHashMap<String, String>(context.getHttpRequest().getDecodedFormParameters());
    form.remove(WebAuthnConstants.USER_HANDLE);
    HttpRequest request =
        answering(HttpRequest.class, context.getHttpRequest(), "getDecodedFormParameters", form);
    return answering(AuthenticationFlowContext.class, context, "getHttpRequest", request);
  }

  /** The same object, except for the answer of one method. */
  private static <T> T answering(Class<T> type, T target, String name, Object answer) {
    return type.cast(
        Proxy.newProxyInstance(
            type.getClassLoader(),
            new Class<?>[] {type},
            (proxy, method, arguments) -> {
              try {
                return method.getName().equals(name) ? answer : method.invoke(target, arguments);
              } catch (InvocationTargetException failed) {
                throw failed.getCause();
              }
            }));
  }
}
