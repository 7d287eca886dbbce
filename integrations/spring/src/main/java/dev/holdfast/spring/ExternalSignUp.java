package dev.holdfast.spring;

import java.util.Map;

/** Decides about a person whom an issuer has vouched for, and who has no account yet. */
@FunctionalInterface
public interface ExternalSignUp {
  /**
   * Gives the subject an account, with {@code Draft.external(issuer, subject)}. Without that, the
   * login is refused. It is also refused if the new account's address is taken.
   *
   * <p>Do not choose an existing account by a claimed address. Some issuers never verify it.
   *
   * @param issuer the registration's {@code issuer-uri}, or else its ID
   * @param claims what the issuer says about the person
   */
  void signUp(String issuer, String subject, Map<String, Object> claims);
}
