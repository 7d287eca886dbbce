package example;

import dev.holdfast.HoldfastException;
import dev.holdfast.spring.HoldfastLogins;
import dev.holdfast.spring.HoldfastUser;
import jakarta.servlet.http.HttpServletRequest;
import jakarta.servlet.http.HttpSession;
import org.springframework.security.core.AuthenticationException;
import org.springframework.security.core.annotation.AuthenticationPrincipal;
import org.springframework.stereotype.Controller;
import org.springframework.ui.Model;
import org.springframework.web.bind.annotation.GetMapping;
import org.springframework.web.bind.annotation.ModelAttribute;
import org.springframework.web.bind.annotation.PostMapping;
import org.springframework.web.bind.annotation.RequestParam;
import org.springframework.web.servlet.mvc.support.RedirectAttributes;

/** The pages and their forms. Spring Security handles the posts to /login and /logout. */
@Controller
class Pages {
  private static final int PASSWORD_LENGTH_MIN = 12;
  private static final String TOO_SHORT = "Use at least " + PASSWORD_LENGTH_MIN + " characters.";

  private final Registration registration;
  private final HoldfastLogins logins;

  Pages(Registration registration, HoldfastLogins logins) {
    this.registration = registration;
    this.logins = logins;
  }

  @GetMapping("/")
  String home(@AuthenticationPrincipal HoldfastUser user, Model model) {
    model.addAttribute("name", user.getDisplayName());
    return "home";
  }

  @GetMapping("/login")
  String loginForm() {
    return "login";
  }

  @GetMapping("/sign-up")
  String signUpForm() {
    return "sign-up";
  }

  @PostMapping("/sign-up")
  String signUp(@RequestParam String name, @RequestParam String email, RedirectAttributes next) {
    try {
      registration.signUp(name, email);
    } catch (HoldfastException.Invalid invalid) {
      next.addFlashAttribute("problem", "The name or the address is not valid.");
      return "redirect:/sign-up";
    }
    next.addFlashAttribute("notice", "Look for a link in your mail.");
    return "redirect:/login";
  }

  @GetMapping("/reset")
  String resetForm() {
    return "reset";
  }

  @PostMapping("/reset")
  String reset(@RequestParam String email, RedirectAttributes next) {
    registration.reset(email);
    next.addFlashAttribute("notice", "If the address has an account, a link is in your mail.");
    return "redirect:/login";
  }

  @GetMapping("/password")
  String passwordForm(@ModelAttribute Link link) {
    return "password";
  }

  @PostMapping("/password")
  String setPassword(
      @ModelAttribute Link link,
      @RequestParam String password,
      Model model,
      HttpSession session,
      RedirectAttributes next) {
    if (password.length() < PASSWORD_LENGTH_MIN) {
      model.addAttribute("problem", TOO_SHORT);
      return "password";
    }
    if (!registration.setPassword(link, password)) {
      next.addFlashAttribute("problem", "The link is no longer valid. Ask for a new one.");
      return "redirect:/reset";
    }
    // This session may just have ended, so the notice needs a new one.
    session.invalidate();
    next.addFlashAttribute("notice", "Your password is set.");
    return "redirect:/login";
  }

  /** The store refuses the change if this session ends meanwhile, as after the owner's reset. */
  @PostMapping("/change-password")
  String changePassword(
      @RequestParam String old,
      @RequestParam String password,
      HttpServletRequest request,
      RedirectAttributes next) {
    if (password.length() < PASSWORD_LENGTH_MIN) {
      next.addFlashAttribute("problem", TOO_SHORT);
      return "redirect:/";
    }
    try {
      logins.changePassword(request, old, password);
      next.addFlashAttribute("notice", "Your password is changed.");
    } catch (AuthenticationException refused) {
      next.addFlashAttribute("problem", "The current password is wrong.");
    }
    return "redirect:/";
  }

  @PostMapping("/logout-everywhere")
  String logOutEverywhere(@AuthenticationPrincipal HoldfastUser user) {
    logins.logOutEverywhere(user.getUsername());
    return "redirect:/login?logout";
  }
}
