package dev.holdfast.keycloak;

import org.keycloak.authentication.AuthenticationFlowContext;
import org.keycloak.authentication.authenticators.resetcred.ResetOTP;

/**
 * Replaces the step "Reset OTP" of "Forgot password", and skips it for accounts. Otherwise the
 * mailbox alone would replace both factors.
 */
public final class AppResets extends ResetOTP {
  @Override
  public void authenticate(AuthenticationFlowContext context) {
    if (isAccount(context)) {
      context.success();
    } else {
      super.authenticate(context);
    }
  }

  @Override
  public void action(AuthenticationFlowContext context) {
    if (isAccount(context)) {
      context.success();
    } else {
      super.action(context);
    }
  }

  @Override
  public int order() {
    return super.order() + 1;
  }

  private static boolean isAccount(AuthenticationFlowContext context) {
    return new Users(context.getSession())
        .account(context.getRealm(), context.getUser())
        .isPresent();
  }
}
