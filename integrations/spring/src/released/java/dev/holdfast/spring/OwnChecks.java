package dev.holdfast.spring;

import java.lang.StackWalker.Option;
import java.lang.System.Logger.Level;
import java.lang.reflect.Proxy;
import java.util.List;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.CopyOnWriteArraySet;
import java.util.stream.Stream;
import org.springframework.aop.framework.Advised;
import org.springframework.aop.framework.AopProxyUtils;
import org.springframework.aop.target.LazyInitTargetSource;
import org.springframework.beans.DirectFieldAccessor;
import org.springframework.beans.factory.ListableBeanFactory;
import org.springframework.context.annotation.CommonAnnotationBeanPostProcessor;
import org.springframework.context.annotation.ContextAnnotationAutowireCandidateResolver;
import org.springframework.security.authentication.AuthenticationManager;
import org.springframework.security.authentication.AuthenticationProvider;
import org.springframework.security.authentication.UsernamePasswordAuthenticationToken;
import org.springframework.security.authentication.dao.DaoAuthenticationProvider;
import org.springframework.security.core.Authentication;
import org.springframework.security.core.userdetails.UserDetailsService;
import org.springframework.security.provisioning.InMemoryUserDetailsManager;

/**
 * Decides whom the starter may admit, from everything in the application that checks passwords.
 *
 * <p>The invariant: the starter never turns the application's refusal into a login, unless {@code
 * holdfast.security.other-accounts} asks for that. Spring asks provider after provider until one
 * admits, and the starter cannot tell why an unknown one has refused. So it admits nobody by itself
 * while any provider or manager is outside the list in {@link #isUnderstood}.
 */
final class OwnChecks {
  /** Whom the starter may admit. Each value includes those before it. */
  enum Admits {
    /** The users that a table knows by the typed name. Spring would admit them, too. */
    TYPED_NAMES,
    /** The accounts that a table knows by another identifier or by their ID. */
    KNOWN_ACCOUNTS,
    ALL_ACCOUNTS
  }

  private static final System.Logger LOG = System.getLogger(OwnChecks.class.getName());

  /** The frame of a lambda is hidden by default. */
  private static final StackWalker STACK =
      StackWalker.getInstance(Set.of(Option.RETAIN_CLASS_REFERENCE, Option.SHOW_HIDDEN_FRAMES));

  private static final Set<Class<?>> LAZY_LOOKUPS =
      Set.of(
          LazyInitTargetSource.class,
          ContextAnnotationAutowireCandidateResolver.class,
          CommonAnnotationBeanPostProcessor.class);

  private final ListableBeanFactory beans;
  private final Set<Object> found = new CopyOnWriteArraySet<>();
  private final Set<String> warnings = ConcurrentHashMap.newKeySet();
  private volatile List<CheckedDaoProvider> globalTable = List.of();

  OwnChecks(ListableBeanFactory beans) {
    this.beans = beans;
  }

  /** Records a provider or manager, which need not be a bean. */
  void add(Object check) {
    found.add(CheckedTokens.inside(check));
  }

  void setGlobalTable(CheckedDaoProvider table) {
    globalTable = List.of(table);
  }

  /** The table of the only service bean, unless another table may have stricter checks. */
  List<CheckedDaoProvider> onlyTable() {
    return hasTables() ? List.of() : globalTable;
  }

  Admits admits(Authentication request) {
    List<Object> own = all().filter(one -> !isUnderstood(one, request)).distinct().toList();
    boolean hasUsers = hasServices() || hasTables();
    // A check that is calling the starter can still refuse afterwards. But it may rely on the
    // names of a table.
    List<String> unknown =
        own.stream()
            .filter(one -> hasUsers || !isCalling(one.getClass(), own))
            .map(one -> one.getClass().getName())
            .distinct()
            .toList();
    if (!unknown.isEmpty()) {
      warnOnce(unknown.toString());
      return Admits.TYPED_NAMES;
    }
    return hasUsers ? Admits.KNOWN_ACCOUNTS : Admits.ALL_ACCOUNTS;
  }

  /** A frame names only a class, so it proves nothing if two checks share that. */
  private static boolean isCalling(Class<?> type, List<Object> checks) {
    return checks.stream().filter(type::isInstance).count() == 1 && callers().contains(type);
  }

  private static boolean isUnderstood(Object check, Authentication request) {
    if (isDynamic(check)) {
      return isLazy(check);
    }
    if (check instanceof AuthenticationProvider provider) {
      return isOfStarter(provider)
          || provider.getClass() == DaoAuthenticationProvider.class
              && isOnlyInMemory(usersOf(provider))
          || !provider.supports(UsernamePasswordAuthenticationToken.class)
              && !provider.supports(request.getClass());
    }
    // These only pass a request on, to checks that count by themselves.
    return check.getClass().getName().startsWith("org.springframework.");
  }

  static boolean isOfStarter(AuthenticationProvider provider) {
    return provider instanceof AccountsProvider
        || provider instanceof PlainProvider
        || provider instanceof OwnUsersFirst
        || provider instanceof OperatorsOnly
        || provider instanceof ManagerBeanFirst
        || provider instanceof CheckedDaoProvider;
  }

  void warnOnce(String checks) {
    logOnce(
        "beside %s, the starter admits no account by itself. If it should, set".formatted(checks)
            + " holdfast.security.other-accounts and add "
            + ProviderOnRequest.NAME
            + " to the filter chain. If your own checks must be able to refuse accounts, add them"
            + " to that chain instead");
  }

  void logOnce(String warning) {
    if (warnings.add(warning)) {
      LOG.log(Level.WARNING, warning);
    }
  }

  /** Whether anything but the accounts and the users in memory can name a principal. */
  boolean hasOtherUsers() {
    return hasServices()
        || hasTables()
        || all()
            .anyMatch(
                one ->
                    one instanceof AuthenticationProvider provider
                        ? CheckedTokens.isNeeded(provider)
                        : !one.getClass().getName().startsWith("org.springframework."));
  }

  boolean hasServices() {
    return !beans.getBeanProvider(UserDetailsService.class).stream()
        .allMatch(OwnChecks::isOnlyInMemory);
  }

  private boolean hasTables() {
    return all().anyMatch(CheckedDaoProvider.class::isInstance);
  }

  private Stream<Object> all() {
    // This creates lazy managers, so that their providers are found.
    var managers = beans.getBeansOfType(AuthenticationManager.class, false, true).values();
    var providers = beans.getBeanProvider(AuthenticationProvider.class).stream().toList();
    return Stream.of(managers, providers, found)
        .flatMap(checks -> checks.stream().map(OwnChecks::targetOf));
  }

  /** The classes whose {@code authenticate} is running on this thread, the latest first. */
  static List<Class<?>> callers() {
    return STACK.walk(
        frames ->
            frames
                .filter(frame -> frame.getMethodName().equals("authenticate"))
                .<Class<?>>map(StackWalker.StackFrame::getDeclaringClass)
                .filter(type -> !Proxy.isProxyClass(type) && type != CheckedTokens.class)
                .toList());
  }

  /** A subclass may find further users elsewhere. */
  static boolean isOnlyInMemory(Object users) {
    return users != null && users.getClass() == InMemoryUserDetailsManager.class;
  }

  /** If a release of Spring lacks the field, the start fails. */
  static Object usersOf(Object daoProvider) {
    return new DirectFieldAccessor(daoProvider).getPropertyValue("userDetailsService");
  }

  /** The object behind any number of AOP proxies and checks of bans. */
  static Object targetOf(Object part) {
    Object target =
        part instanceof Bans.Wrapper checked
            ? checked.original()
            : AopProxyUtils.getSingletonTarget(part);
    return target == null ? part : targetOf(target);
  }

  /** Whether this is Spring's proxy for a lazy bean, which counts by itself. */
  static boolean isLazy(Object part) {
    Class<?> source = part instanceof Advised proxy ? proxy.getTargetSource().getClass() : null;
    return source != null && LAZY_LOOKUPS.contains(source.getNestHost());
  }

  /** Whether this is a proxy that chooses its target when it is called. */
  static boolean isDynamic(Object part) {
    return part instanceof Advised proxy && !proxy.getTargetSource().isStatic();
  }
}
