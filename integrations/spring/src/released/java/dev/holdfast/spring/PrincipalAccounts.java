package dev.holdfast.spring;

import java.util.Optional;

/**
 * Says which account a principal is. Its sessions then end with that account. Without such a bean,
 * a principal's name is the ID, Keycloak's {@code f:COMPONENT:ID}, or one of its identifiers.
 */
@FunctionalInterface
public interface PrincipalAccounts {
  /** The ID of the account, if there is one. Each read of a session asks for it. */
  Optional<String> accountOf(String principalName);
}
