package dev.holdfast.keycloak;

import dev.holdfast.Accounts;
import dev.holdfast.HoldfastException;
import dev.holdfast.v1.CheckIdentifierRequest;
import dev.holdfast.v1.IdentifierKind;
import dev.holdfast.v1.IdentifierServiceGrpc;
import java.util.List;
import java.util.Objects;
import java.util.Optional;
import org.keycloak.models.RealmModel;
import org.keycloak.models.UserModel;
import org.keycloak.services.messages.Messages;
import org.keycloak.userprofile.AttributeContext;
import org.keycloak.userprofile.UserProfileAttributeValidationContext;
import org.keycloak.userprofile.UserProfileContext;
import org.keycloak.userprofile.validator.BrokeringFederatedUsernameHasValueValidator;
import org.keycloak.userprofile.validator.DuplicateEmailValidator;
import org.keycloak.userprofile.validator.DuplicateUsernameValidator;
import org.keycloak.validate.SimpleValidator;
import org.keycloak.validate.ValidationContext;
import org.keycloak.validate.ValidationError;
import org.keycloak.validate.ValidatorConfig;

/**
 * Adds Holdfast's rules to Keycloak's checks of a profile. The account is written when the request
 * commits, which is too late for a message beside the field.
 */
public abstract class IdentifierChecks implements SimpleValidator {
  /** For the user name in forms and in the admin API. */
  public static final class Username extends IdentifierChecks {
    /** Keycloak calls this. */
    public Username() {
      super(new DuplicateUsernameValidator(), UserModel.USERNAME);
    }
  }

  /** For the email address in forms and in the admin API. */
  public static final class Email extends IdentifierChecks {
    /** Keycloak calls this. */
    public Email() {
      super(new DuplicateEmailValidator(), UserModel.EMAIL);
    }
  }

  /** For the profile that a first social login brings. */
  public static final class Social extends IdentifierChecks {
    /** Keycloak calls this. */
    public Social() {
      super(new BrokeringFederatedUsernameHasValueValidator(), UserModel.USERNAME, UserModel.EMAIL);
    }
  }

  private final SimpleValidator original;
  private final List<String> fields;

  private IdentifierChecks(SimpleValidator original, String... fields) {
    this.original = original;
    this.fields = List.of(fields);
  }

  @Override
  public String getId() {
    return original.getId();
  }

  @Override
  public int order() {
    return original.order() + 1;
  }

  @Override
  public ValidationContext validate(
      Object input, String hint, ValidationContext context, ValidatorConfig config) {
    if (!original.validate(input, hint, context, config).isValid()) {
      return context;
    }
    AttributeContext profile =
        UserProfileAttributeValidationContext.from(context).getAttributeContext();
    RealmModel realm = context.getSession().getContext().getRealm();
    Users users = new Users(context.getSession());
    // The profile of a social login comes with a stand-in for the user.
    UserModel user = this instanceof Social ? null : profile.getUser();
    Optional<HoldfastProvider> provider =
        user == null ? users.registrar(realm) : users.providerOf(realm, user.getId());
    for (String field : fields) {
      provider
          .map(one -> problem(one, realm, user, field, profile))
          .ifPresent(message -> context.addError(new ValidationError(getId(), field, message)));
    }
    if (this instanceof Social && !context.isValid()) {
      AutomaticLinks.keepSentProfile(context.getSession().getContext().getAuthenticationSession());
    }
    return context;
  }

  /** The message for a value that Holdfast would refuse, or null. */
  private static String problem(
      HoldfastProvider provider,
      RealmModel realm,
      UserModel user,
      String field,
      AttributeContext profile) {
    String value = Objects.toString(profile.getAttributes().getFirst(field), "");
    String email = Objects.toString(profile.getAttributes().getFirst(UserModel.EMAIL), "");
    boolean isEmail = field.equals(UserModel.EMAIL);
    if (value.isBlank()
        || user != null && value.equalsIgnoreCase(user.getFirstAttribute(field))
        || !isEmail && realm.isRegistrationEmailAsUsername()) {
      return null;
    }
    boolean isAddress = isEmail || Accounts.kindOf(value) == IdentifierKind.IDENTIFIER_KIND_EMAIL;
    if (isAddress && !email.isBlank() && !value.equalsIgnoreCase(email)) {
      return AccountAdapter.NAME_IS_ADDRESS;
    }
    IdentifierKind kind =
        isAddress ? IdentifierKind.IDENTIFIER_KIND_EMAIL : IdentifierKind.IDENTIFIER_KIND_USERNAME;
    var request = CheckIdentifierRequest.newBuilder().setParent(provider.holdfast.realmName());
    request.getIdentifierBuilder().setKind(kind).setValue(value);
    try {
      String holder =
          provider
              .holdfast
              .call(IdentifierServiceGrpc.getCheckIdentifierMethod(), request.build())
              .getName();
      boolean isFree =
          holder.isEmpty() || user != null && provider.userId(holder).equals(user.getId());
      // A social login goes on to link itself to an existing user.
      if (isFree
          || profile.getContext() == UserProfileContext.IDP_REVIEW
              && provider.lookup(realm, kind, value) != null) {
        return null;
      }
      return isEmail ? Messages.EMAIL_EXISTS : Messages.USERNAME_EXISTS;
    } catch (HoldfastException.Invalid refused) {
      return isEmail ? Messages.INVALID_EMAIL : Messages.INVALID_USERNAME;
    }
  }
}
