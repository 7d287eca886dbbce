package dev.holdfast.spring;

import static org.assertj.core.api.Assertions.assertThat;

import dev.holdfast.testing.Processes;
import java.io.File;
import java.nio.file.Path;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.stream.Stream;
import org.junit.jupiter.api.Assumptions;
import org.openqa.selenium.By;
import org.openqa.selenium.Cookie;
import org.openqa.selenium.chrome.ChromeDriver;
import org.openqa.selenium.chrome.ChromeDriverService;
import org.openqa.selenium.chrome.ChromeOptions;

/** Headless Chromium, which can reach only 127.0.0.1. */
final class Browser implements AutoCloseable {
  private final ChromeDriver driver;

  Browser(Path directory) {
    ChromeOptions options =
        new ChromeOptions()
            .setBinary(program("chromium"))
            .addArguments(
                "--headless",
                "--disable-gpu",
                "--disable-quic",
                "--no-first-run",
                "--disable-background-networking",
                "--disable-component-update",
                "--disable-sync",
                "--no-proxy-server",
                "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1",
                "--user-data-dir=" + directory.resolve("browser"));
    // The password manager's dialogs would take the keys meant for the page.
    options.setExperimentalOption(
        "prefs",
        Map.of(
            "credentials_enable_service", false, "profile.password_manager_leak_detection", false));
    if (System.getProperty("user.name").equals("root")) {
      options.addArguments("--no-sandbox");
    }
    String noBus = "unix:path=" + directory.resolve("no-bus");
    driver =
        new ChromeDriver(
            new ChromeDriverService.Builder()
                .usingDriverExecutable(program("chromedriver"))
                .withEnvironment(
                    Map.of("DBUS_SYSTEM_BUS_ADDRESS", noBus, "DBUS_SESSION_BUS_ADDRESS", noBus))
                .build(),
            options);
  }

  Browser open(String address) {
    driver.get(address);
    return this;
  }

  Browser type(String field, String text) {
    driver.findElement(By.name(field)).sendKeys(text);
    return this;
  }

  Browser press(String label) throws InterruptedException {
    driver.executeScript(
        "window.pressed = true; setTimeout(() => arguments[0].click())",
        driver.findElement(By.xpath("(//button|//a)[.='" + label + "']")));
    Processes.await(
        "the next page",
        () ->
            (Boolean)
                driver.executeScript(
                    "return !window.pressed && document.readyState == 'complete'"));
    return this;
  }

  String text() {
    return driver.findElement(By.tagName("body")).getText();
  }

  Browser assertSays(String expected) {
    assertThat(text()).contains(expected);
    return this;
  }

  Cookie cookie(String name) {
    return Objects.requireNonNull(driver.manage().getCookieNamed(name));
  }

  /** Acts as another device, which has only these cookies. */
  Browser with(Cookie... cookies) {
    driver.executeCdpCommand("Network.clearBrowserCookies", Map.of());
    List.of(cookies).forEach(driver.manage()::addCookie);
    return this;
  }

  @Override
  public void close() {
    driver.quit();
  }

  private static File program(String name) {
    return Stream.of(System.getenv("PATH").split(File.pathSeparator))
        .map(folder -> new File(folder, name))
        .filter(File::canExecute)
        .findFirst()
        .orElseGet(() -> Assumptions.abort(name + " is missing"));
  }
}
