package dev.holdfast.spring;

import static org.springframework.security.web.context.HttpSessionSecurityContextRepository.SPRING_SECURITY_CONTEXT_KEY;

import dev.holdfast.Holdfast;
import dev.holdfast.HoldfastException;
import dev.holdfast.MergeCheck;
import dev.holdfast.OwnedItem;
import dev.holdfast.v1.Account;
import dev.holdfast.v1.AccountServiceGrpc;
import dev.holdfast.v1.AccountState;
import dev.holdfast.v1.GetAccountRequest;
import java.time.Instant;
import java.util.List;
import java.util.Optional;
import java.util.stream.Stream;
import org.springframework.security.core.context.SecurityContext;
import org.springframework.session.PrincipalNameIndexResolver;
import org.springframework.session.Session;

/** Decides which account has a session, and whether that account still allows it. */
record SessionOwners(
    Holdfast holdfast, HoldfastProperties.Sessions properties, PrincipalAccounts accounts) {
  static final PrincipalAccounts BY_NAME = name -> Optional.of(name.replaceFirst("^f:[^:]+:", ""));

  private static final PrincipalNameIndexResolver<Session> NAMES =
      new PrincipalNameIndexResolver<>();

  static Optional<String> principalOf(Session session) {
    return Optional.ofNullable(NAMES.resolveIndexValueFor(session));
  }

  boolean isGuest(String owner) {
    return owner.equals(properties.guestAccount());
  }

  /** The principal's account, or else the guest account. {@code known} exists, or is null. */
  String of(Session session, String known) {
    return userOf(session)
        .map(HoldfastUser::getUsername)
        .or(
            () ->
                principalOf(session)
                    .flatMap(accounts::accountOf)
                    .flatMap(id -> id.equals(known) ? Optional.of(id) : existing(id)))
        .orElse(properties.guestAccount());
  }

  /** The accounts of people that may have sessions of this principal. */
  Stream<String> ofPrincipal(String name) {
    return Stream.concat(Stream.of(name), accounts.accountOf(name).stream())
        .distinct()
        .flatMap(id -> existing(id).stream())
        .flatMap(id -> holdfast.accounts().get(id).stream())
        .filter(account -> account.getState() != AccountState.ACCOUNT_STATE_MERGED)
        .map(Account::getAccountId)
        .filter(id -> !isGuest(id));
  }

  /** Whether the principal has an account that allows no session. */
  boolean isBarred(String name) {
    return accounts.accountOf(name).flatMap(this::existing).filter(id -> !mayGoOn(id)).isPresent();
  }

  /** 0 for the guest account, and for one that is absent or purged. */
  long revisionOf(String owner) {
    return isGuest(owner) ? 0 : holdfast.accounts().get(owner).map(Account::getRevision).orElse(0L);
  }

  /** Returns the account's revision, or nothing if the session must end. */
  Optional<Long> check(OwnedItem found, SessionCodec.Decoded session) {
    // Each read checks the password, so a reset needs no second write that could fail.
    if (!(found.isActive() || properties.surviveLockout() && mayGoOn(found.accountId()))
        || userOf(session.values()).filter(user -> user.hasStalePassword(holdfast)).isPresent()) {
      return Optional.empty();
    }
    if (isGuest(found.accountId())) {
      return Optional.of(0L);
    }
    MergeCheck check = MergeCheck.since(holdfast, found.accountId(), session.revision());
    // A session of release 0.4.0 has only its time of creation to go by.
    Instant known = session.revision() > 0 ? Instant.MIN : session.values().getCreationTime();
    return check.undoneBy().filter(time -> !time.isBefore(known)).isPresent()
        ? Optional.empty()
        : Optional.of(check.revision());
  }

  /** A purged account exists too, so that its principal does not pass for a guest. */
  private Optional<String> existing(String id) {
    try {
      var request = GetAccountRequest.newBuilder().setName(holdfast.accountName(id)).build();
      var found = holdfast.call(AccountServiceGrpc.getGetAccountMethod(), request);
      return Optional.of(found.getAccount().getAccountId());
    } catch (IllegalArgumentException noId) {
      return Optional.empty();
    } catch (HoldfastException refused) {
      return switch (refused.reason()) {
        case "ACCOUNT_NOT_FOUND", "INVALID_FIELD" -> Optional.empty();
        case "ACCOUNT_PURGED" -> Optional.of(id);
        default -> throw refused;
      };
    }
  }

  private static Optional<HoldfastUser> userOf(Session session) {
    return session.getAttribute(SPRING_SECURITY_CONTEXT_KEY) instanceof SecurityContext context
            && context.getAuthentication() != null
            && context.getAuthentication().getPrincipal() instanceof HoldfastUser user
        ? Optional.of(user)
        : Optional.empty();
  }

  private boolean mayGoOn(String id) {
    return holdfast
        .logins()
        .only()
        .findById(id)
        .filter(
            now ->
                now.isActive()
                    || properties.surviveLockout()
                        && now.state() == AccountState.ACCOUNT_STATE_SUSPENDED
                        && now.restrictions().equals(List.of("login_failures")))
        .isPresent();
  }
}
