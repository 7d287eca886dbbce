package dev.holdfast.spring;

import java.lang.System.Logger.Level;
import java.util.List;
import java.util.stream.Stream;
import org.springframework.beans.factory.SmartInitializingSingleton;
import org.springframework.context.ApplicationContext;
import org.springframework.security.authentication.AnonymousAuthenticationToken;
import org.springframework.security.authentication.AuthenticationManager;
import org.springframework.security.authentication.AuthenticationProvider;
import org.springframework.security.core.authority.AuthorityUtils;
import org.springframework.security.core.userdetails.UserDetailsService;
import org.springframework.security.provisioning.InMemoryUserDetailsManager;
import org.springframework.security.web.SecurityFilterChain;
import org.springframework.security.web.access.WebInvocationPrivilegeEvaluator;

/** Fails the start of an application whose chains, taken together, would surprise its authors. */
record StartChecks(HoldfastLogins logins, ApplicationContext beans)
    implements SmartInitializingSingleton {
  static final String NO_USERS = "holdfastNoOtherUsers";

  private static final System.Logger LOG = System.getLogger(StartChecks.class.getName());

  @Override
  public void afterSingletonsInstantiated() {
    // This builds lazy chains.
    int chains = beans.getBeansOfType(SecurityFilterChain.class).size();
    if (logins.chains().isEmpty()) {
      throw new IllegalStateException(
          "no filter chain admits accounts: add http.with(logins.configurer(), h -> {})");
    }
    refuseIgnoredBeans(chains > logins.chains().size());
    logins.chains().forEach(chain -> chain.secondFactorPage().ifPresent(this::requireOpen));
  }

  /** Such a bean may be meant to refuse accounts. Users in memory are no accounts. */
  private void refuseIgnoredBeans(boolean hasOtherChains) {
    List<String> unused =
        Stream.of(
                AuthenticationManager.class, AuthenticationProvider.class, UserDetailsService.class)
            .flatMap(type -> Stream.of(beans.getBeanNamesForType(type)))
            .filter(name -> !name.equals(NO_USERS))
            .filter(
                name ->
                    !hasOtherChains
                        || beans.getBean(name).getClass() != InMemoryUserDetailsManager.class)
            .filter(name -> !logins.chains().stream().allMatch(chain -> chain.ignores(name)))
            .toList();
    if (!unused.isEmpty()) {
      throw new IllegalStateException(
          "a filter chain for accounts does not ask the beans %s.".formatted(unused)
              + " A UserDetailsChecker bean can refuse accounts, and a controller calls"
              + " logins.logIn. If the beans are only for other chains, add h.ignoring(NAME)");
    }
  }

  private void requireOpen(String page) {
    var visitor =
        new AnonymousAuthenticationToken(
            "start", "anonymousUser", AuthorityUtils.createAuthorityList("ROLE_ANONYMOUS"));
    boolean isOpen = true;
    try {
      isOpen =
          beans.getBean(WebInvocationPrivilegeEvaluator.class).isAllowed("", page, "GET", visitor);
    } catch (RuntimeException unknown) {
      // Some rules need a real request.
      LOG.log(Level.WARNING, "cannot check that visitors may open " + page + ": " + unknown);
    }
    if (!isOpen) {
      throw new IllegalStateException(
          "nobody could enter a second factor: add requestMatchers(\"%s\").permitAll()"
              .formatted(page));
    }
  }
}
