package dev.holdfast.spring;

import dev.holdfast.Holdfast;
import dev.holdfast.ListedSession;
import dev.holdfast.LoginRecord;
import dev.holdfast.Proof;
import dev.holdfast.Sessions;
import jakarta.servlet.http.HttpServletRequest;
import jakarta.servlet.http.HttpServletResponse;
import jakarta.servlet.http.HttpSession;
import java.util.ArrayList;
import java.util.List;
import java.util.Optional;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.function.Supplier;
import org.springframework.context.ApplicationContext;
import org.springframework.context.ApplicationContextAware;
import org.springframework.security.access.AccessDeniedException;
import org.springframework.security.authentication.BadCredentialsException;
import org.springframework.security.authentication.InternalAuthenticationServiceException;
import org.springframework.security.authentication.UsernamePasswordAuthenticationToken;
import org.springframework.security.authentication.password.CompromisedPasswordChecker;
import org.springframework.security.core.Authentication;
import org.springframework.security.core.authority.AuthorityUtils;
import org.springframework.security.core.context.SecurityContextHolder;
import org.springframework.security.core.userdetails.UserDetailsChecker;
import org.springframework.security.web.authentication.SimpleUrlAuthenticationFailureHandler;
import org.springframework.security.web.authentication.SimpleUrlAuthenticationSuccessHandler;
import org.springframework.security.web.authentication.WebAuthenticationDetails;
import org.springframework.security.web.authentication.switchuser.SwitchUserFilter;
import org.springframework.session.Session;
import org.springframework.session.SessionRepository;
import org.springframework.util.StringUtils;
import org.springframework.util.function.SingletonSupplier;

/**
 * Lets accounts log in to the filter chains that get its {@link #configurer}. Declare it as a bean.
 * It uses the beans {@link AccountAuthorities}, {@code UserDetailsChecker} and {@code
 * CompromisedPasswordChecker}, if the application has them.
 *
 * <p>The methods that take a request work only in such a chain.
 */
public final class HoldfastLogins implements ApplicationContextAware {
  private final Holdfast holdfast;
  private final Supplier<Admissions> admissions = SingletonSupplier.of(this::findBeans);
  private final List<HoldfastConfigurer> chains = new CopyOnWriteArrayList<>();
  private volatile ApplicationContext beans;

  /** The accounts and the sessions are those of the client's realm. */
  public HoldfastLogins(Holdfast client) {
    holdfast = client.linearizable();
  }

  @Override
  public void setApplicationContext(ApplicationContext context) {
    beans = context;
  }

  /** Makes a filter chain one for accounts: {@code http.with(logins.configurer(), …)}. */
  public HoldfastConfigurer configurer() {
    if (beans == null || beans.getBeanNamesForType(HoldfastLogins.class).length != 1) {
      throw new IllegalStateException(
          "the application needs exactly one such bean: @Bean HoldfastLogins logins(Holdfast"
              + " client) { return new HoldfastLogins(client); }");
    }
    if (beans.getBeanNamesForType(HoldfastLoginsAutoConfiguration.class).length == 0) {
      throw new IllegalStateException(
          "HoldfastLogins needs HoldfastLoginsAutoConfiguration: do not exclude it, and declare the"
              + " bean before it. A test needs @SpringBootTest");
    }
    var configurer = new HoldfastConfigurer(admissions.get());
    chains.add(configurer);
    return configurer;
  }

  /**
   * Does for a controller what the login form does, but does not redirect.
   *
   * @return false if the login is {@link #pending}, because the account has a second factor
   * @throws AuthenticationException if the login is refused
   */
  public boolean logIn(
      String name, String password, HttpServletRequest request, HttpServletResponse response) {
    ChainFilter chain = ChainFilter.of(request);
    var asked = UsernamePasswordAuthenticationToken.unauthenticated(name, password);
    asked.setDetails(new WebAuthenticationDetails(request));
    return chain.logIn(() -> chain.manager().authenticate(asked), request, response);
  }

  /**
   * As with a password, after a first factor that the application has checked itself.
   *
   * @param login the record as it was read before that check
   * @param method what the account's activity shows, such as {@code sign_up}. Under Spring Security
   *     7, that login has the authority {@code FACTOR_SIGN_UP}
   */
  public boolean logIn(
      LoginRecord login, String method, HttpServletRequest request, HttpServletResponse response) {
    ChainFilter chain = ChainFilter.of(request);
    return chain.logIn(
        () -> {
          HoldfastUser user =
              admissions.get().afterOwnFirstFactor(login, method, chain.hasSecondFactorPage());
          return chain.complete(new Admissions.Admitted(user, method), request, response);
        },
        request,
        response);
  }

  /**
   * The account whose login in this session waits for its second factor. That lasts five minutes,
   * and ends with the account's sessions.
   *
   * <p>A POST that calls this method and does not {@link #admit} the person has tried a wrong code.
   * The starter reports that, and the store locks the account after too many. The result is empty
   * while it is locked.
   */
  public Optional<LoginRecord> pending(HttpServletRequest request) {
    // Outside a chain for accounts, nothing would report a wrong code.
    ChainFilter.of(request);
    Optional<LoginRecord> found =
        PendingLogin.of(request)
            .flatMap(first -> CurrentRequest.get().call(() -> admissions.get().resumed(first)));
    found.ifPresent(login -> Guess.begin(request, holdfast, login));
    return found;
  }

  /**
   * Ends a login after its last factor, and uses up the proof. A code needs the account's pending
   * login, or its own login in this session. A passkey with user verification needs neither. The
   * login keeps what the account's pending login has shown, such as its identity at an issuer.
   *
   * @param login the record of {@link #pending}, or the one against which a passkey was checked
   * @throws AuthenticationException if a factor is missing, the proof is used, the account's
   *     sessions have ended since the record was read, or a checker refuses
   */
  public void admit(
      LoginRecord login, Proof proof, HttpServletRequest request, HttpServletResponse response) {
    ChainFilter chain = ChainFilter.of(request);
    var first = PendingLogin.of(request, login.accountId(), login.sessionStamp());
    boolean isLoggedIn =
        ownLogin(request).filter(user -> user.getUsername().equals(login.accountId())).isPresent();
    chain.logIn(
        () -> {
          var admitted = admissions.get().afterAllFactors(login, proof, first, isLoggedIn);
          Guess.wasRight(request, login.accountId());
          return chain.complete(admitted, request, response);
        },
        request,
        response);
  }

  /**
   * Replaces the password of the person who is logged in. This session goes on under a new ID, and
   * all others end.
   *
   * @throws AuthenticationException if the old password is wrong, the new one is empty or has
   *     leaked, or the session has ended during this request
   */
  public void changePassword(HttpServletRequest request, String oldPassword, String newPassword) {
    // This fails outside a chain for accounts.
    ChainFilter.of(request);
    HoldfastUser user = ownLogin(request, "a change of the password");
    if (!StringUtils.hasLength(oldPassword) || !StringUtils.hasLength(newPassword)) {
      throw new BadCredentialsException("A password is empty");
    }
    HttpSession session = request.getSession(false);
    try {
      new PasswordProvider(admissions.get(), false)
          .change(user, session == null ? null : session.getId(), oldPassword, newPassword);
    } catch (InternalAuthenticationServiceException failed) {
      throw CurrentRequest.get().forController(failed);
    }
    if (session != null) {
      // Whoever knew the old password may also have a copy of this cookie.
      request.changeSessionId();
    }
  }

  /** Ends all sessions and one-time tokens of an account, in all applications. */
  public void logOutEverywhere(String accountId) {
    CurrentRequest.get().run(() -> sessions().endEverywhere(accountId));
  }

  /** The sessions of the person who is logged in, oldest first. */
  public List<Device> devices(HttpServletRequest request) {
    String account = ownLogin(request, "a list of devices").getUsername();
    String ownKey = SessionKeys.of(request.getSession().getId());
    SessionRepository<?> repository = beans.getBean(SessionRepository.class);
    List<Device> all = new ArrayList<>();
    for (ListedSession one : CurrentRequest.get().call(() -> sessions().list(account))) {
      String key = one.item().key();
      // One-time tokens share the collection.
      Session session =
          SessionKeys.isOfSession(key) ? repository.findById(SessionKeys.HANDLE + key) : null;
      if (session != null) {
        all.add(
            new Device(one.id(), one.startTime(), one.lastUseTime(), key.equals(ownKey), session));
      }
    }
    return all;
  }

  /** Ends one of the {@link #devices}. Returns false if the person has none with this ID. */
  public boolean logOutDevice(HttpServletRequest request, String id) {
    String account = ownLogin(request, "the logout of a device").getUsername();
    return CurrentRequest.get().call(() -> sessions().endById(account, id));
  }

  /**
   * Ends all sessions and one-time tokens of the person who is logged in, except for this session.
   * Returns false, and ends nothing, if this session is not stored.
   */
  public boolean logOutOtherDevices(HttpServletRequest request) {
    ownLogin(request, "the logout of other devices");
    return CurrentRequest.get().call(() -> sessions().endOthers(request.getSession().getId()));
  }

  /**
   * Spring's filter with which a person who has this authority acts as another account. Add it to a
   * chain after the {@code AuthorizationFilter}. A post to {@code /login/impersonate} has the
   * account's ID as {@code username}. It redirects to {@code /}, unless it gets another success
   * handler. The session then ends with either person, or when the first loses an authority.
   */
  public SwitchUserFilter switchUserFilter(String authority) {
    var filter = new SwitchUserFilter();
    filter.setUserDetailsService(
        id -> {
          Authentication login = SecurityContextHolder.getContext().getAuthentication();
          if (login == null
              || !AuthorityUtils.authorityListToSet(SessionLogins.originOf(login).getAuthorities())
                  .contains(authority)) {
            throw new AccessDeniedException("a switch of users needs " + authority);
          }
          return admissions.get().forSwitch(id);
        });
    filter.setFailureHandler(new SimpleUrlAuthenticationFailureHandler());
    filter.setSuccessHandler(new SimpleUrlAuthenticationSuccessHandler());
    return filter;
  }

  Holdfast client() {
    return holdfast;
  }

  List<HoldfastConfigurer> chains() {
    return chains;
  }

  PresentAuthorities authorities() {
    return admissions.get().authorities();
  }

  private Sessions sessions() {
    return holdfast.sessions(admissions.get().properties().session().collection());
  }

  /** The person who is logged in. Someone who has switched to that person does not count. */
  private static Optional<HoldfastUser> ownLogin(HttpServletRequest request) {
    return request.getUserPrincipal() instanceof Authentication login
            && SessionLogins.originOf(login) == login
        ? SessionLogins.userOf(login)
        : Optional.empty();
  }

  private static HoldfastUser ownLogin(HttpServletRequest request, String act) {
    return ownLogin(request)
        .orElseThrow(() -> new AccessDeniedException(act + " needs the person's own login"));
  }

  private Admissions findBeans() {
    HoldfastProperties properties = beans.getBean(HoldfastProperties.class);
    var checks =
        new LoginChecks(
            holdfast,
            properties.security().failureTime(),
            beans.getBeanProvider(CompromisedPasswordChecker.class).orderedStream().toList());
    checks.setMessageSource(beans);
    return new Admissions(
        holdfast,
        properties,
        checks,
        new PresentAuthorities(
            beans
                .getBeanProvider(AccountAuthorities.class)
                .getIfAvailable(() -> PresentAuthorities.EVERYBODY)),
        beans.getBeanProvider(UserDetailsChecker.class).orderedStream().toList());
  }
}
