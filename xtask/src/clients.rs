//! The client libraries in `clients/`: how each language checks and packages its own.
//!
//! `cargo xtask test clients` and `cargo xtask package` leave out a language whose toolchain is
//! missing, and say so. Nothing else needs these toolchains.

use std::path::Path;
use std::process::Command;

use crate::workspace;

/// A language and its scripts. They run in `clients/NAME`.
pub(crate) struct Language {
    pub(crate) name: &'static str,
    /// What must be installed, and a script that succeeds if it is.
    toolchain: (&'static str, &'static str),
    /// Runs the linter, the type checker and the tests. It leaves the tests' JUnit reports in
    /// `$OUT`, and may keep tools in `$CACHE`. With arguments, it runs only those tests, and fails
    /// if one of them does not exist.
    pub(crate) check: &'static str,
    /// The arguments of `check` in the short run: a real story of each library and integration.
    pub(crate) short: &'static [&'static str],
    /// Leaves the packages of `$VERSION` in `$OUT`.
    pub(crate) package: Option<&'static str>,
}

/// What all scripts can call. An environment is kept while its tools and its lock file stay the
/// same. Its stamp is inside it, and is written last.
const FUNCTIONS: &str = r#"
    keep() {
        local directory=$1 stamp=$2
        shift 2
        [ "$(cat "$directory/.stamp" 2>/dev/null)" != "$stamp" ] || return 0
        rm -rf "$directory"
        "$@"
        echo "$stamp" >"$directory/.stamp"
    }
    node_modules() (
        cd ../typescript
        keep node_modules "$(node --version) $(cat package.json package-lock.json | sha256sum)" npm ci --silent
    )
"#;

pub(crate) const LANGUAGES: [Language; 4] = [
    Language {
        name: "python",
        toolchain: (
            "Python 3.15 with venv and pip",
            "python3 -c 'import ensurepip, pip, sys; assert sys.version_info >= (3, 15)'",
        ),
        check: r#"
            stamp="$(python3 -c 'import sys; print(sys.executable, sys.version)') $(cat pyproject.toml constraints.txt | sha256sum)"
            keep "$CACHE" "$stamp" python3 -m venv "$CACHE"
            PATH="$CACHE/bin:$PATH"
            # The tests import the installed package. pip builds and installs a directory each time.
            pip install --quiet --disable-pip-version-check --constraint constraints.txt '.[dev]'
            ruff check --no-cache
            ruff format --check --no-cache
            mypy --cache-dir "$CACHE/mypy"
            pytest --quiet -p no:cacheprovider --junit-xml "$OUT/pytest.xml" "$@"
        "#,
        short: &[
            "tests/test_client.py",
            "tests/test_logins.py",
            "tests/test_second_factor.py",
            "tests/test_sessions.py",
        ],
        package: Some(
            r#"python3 -m pip wheel --quiet --disable-pip-version-check --no-deps --wheel-dir "$OUT" ."#,
        ),
    },
    Language {
        name: "typescript",
        toolchain: (
            "Node.js 26 with npm",
            "npm --version && node -e 'process.exit(parseInt(process.versions.node) >= 26 ? 0 : 1)'",
        ),
        check: r#"
            node_modules
            npm run --silent lint
            npm run --silent build
            npx tsc --project test
            # The same tools check the console's page.
            console=(../../crates/node/base/src/transport/console ../../tests/stories/console)
            npx biome lint --error-on-warnings "${console[@]}"
            npx tsc --ignoreConfig --noEmit --allowJs --checkJs --strict --target es2026 --types '' \
                $(find "${console[@]}" -name '*.js')
            [ $# != 0 ] || set -- test/*.test.js
            ls "$@" >/dev/null
            node --test --test-reporter spec --test-reporter-destination stdout \
                --test-reporter junit --test-reporter-destination "$OUT/node.xml" "$@"
        "#,
        short: &[
            "test/client.test.js",
            "test/logins.test.js",
            "test/second-factor.test.js",
            "test/sessions.test.js",
        ],
        package: Some(r#"node_modules; npm pack --silent --pack-destination "$OUT" >/dev/null"#),
    },
    Language {
        name: "go",
        toolchain: ("Go 1.27 and npm", "go list -m && npm --version"),
        check: r#"
            gofmt -d . | (! grep .)
            go vet ./...
            go test -count=1 ./...
            # The generated code is checked in, so it must be what the protocol gives today.
            buf=../typescript/node_modules/.bin/buf
            node_modules
            rm -rf "$CACHE"
            $buf generate --output "$CACHE"
            diff --recursive --brief "$CACHE/holdfastv1" holdfastv1 &&
                diff --brief ../../proto/holdfast/v1/service_config.json . ||
                { echo 'clients/go is out of date; run `go generate` there'; exit 1; }
        "#,
        // It has one test, and the story of its example is among those of `tests/stories`.
        short: &[],
        package: None,
    },
    // Its build includes `benches/ycsb` and the modules in `integrations/`. The profile `servers`
    // tests the latter in the real Keycloak and Kafka, and in `examples/spring_login`.
    Language {
        name: "java",
        toolchain: (
            "a JDK 25 and Maven 3.10",
            "mvn --version && javac --release 25 --version",
        ),
        check: r#"
            shopt -s nullglob
            rm -rf {.,../../integrations,../../benches}/*/target/*-reports
            # Surefire runs the classes `…Test`, and Failsafe the classes `…IT`, which need a server.
            chosen=()
            [ $# = 0 ] || chosen=(
                -Dtest="$(printf '%s\n' "$@" | grep -vE 'IT(#|$)' | paste -sd,)" -Dsurefire.failIfNoSpecifiedTests=false
                -Dit.test="$(printf '%s\n' "$@" | grep -E 'IT(#|$)' | paste -sd,)" -Dfailsafe.failIfNoSpecifiedTests=false
            )
            status=0
            mvn --batch-mode --quiet --activate-profiles servers "${chosen[@]}" verify || status=$?
            for report in {.,../../integrations,../../benches}/*/target/*-reports/TEST-*.xml; do cp "$report" "$OUT"; done
            [ $status = 0 ] || exit $status
            for test in "$@"; do
                method=${test#"${test%#*}"}
                cat /dev/null "$OUT"/TEST-*."${test%#*}".xml | grep "<testcase name=\"${method#\#}" >/dev/null ||
                    { echo "there is no test $test; choose another one in xtask/src/clients.rs"; exit 1; }
            done
            [ $# != 0 ] || for module in ../../integrations/{kafka,keycloak,spring}/; do
                compgen -G "${module}target/failsafe-reports/TEST-*.xml" >/dev/null ||
                    { echo "no test of $module has run with its server"; exit 1; }
            done
        "#,
        short: &[
            "OlderServerTest",
            "OneNodeTest",
            "SecondFactorTest",
            "StoredSessionsTest",
            "RecordsTest",
            "TaskTest",
            "KafkaIT#aDeletedRealmLeavesTombstonesAndEndsTheTask",
            "PasswordsTest",
            "RowsTest",
            "TimeCodesTest",
            "KeycloakIT#aPersonRegistersAndChangesThePassword",
            "LoginsTest",
            "ReadmeTest",
            "ReleasedSessionsTest",
            "StarterTest",
            "WaysTest",
            "WiringTest",
            "BindingsTest",
        ],
        package: Some(
            r#"
            mvn --batch-mode --quiet --projects '!:ycsb' -DskipTests package
            cp pom.xml "$OUT/holdfast-parent.pom"
            for jar in {.,../../integrations}/*/target/holdfast-*-"$VERSION".jar; do
                cp "$jar" "$OUT"
                cp "${jar%/target/*}/pom.xml" "$OUT/$(basename "$jar" .jar).pom"
            done
            "#,
        ),
    },
];

impl Language {
    /// Why this language must be left out, if it must.
    pub(crate) fn missing(&self) -> Option<String> {
        let (what, probe) = self.toolchain;
        let output = self.shell(probe).output();
        let is_there = output.is_ok_and(|output| output.status.success());
        (!is_there).then(|| format!("clients/{} needs {what}", self.name))
    }

    /// The command that runs one of the scripts.
    pub(crate) fn command(&self, script: &str, out: &Path) -> Command {
        let mut command = self.shell(script);
        command.env("OUT", out).env("VERSION", env!("CARGO_PKG_VERSION"));
        command
    }

    fn shell(&self, script: &str) -> Command {
        let mut command = Command::new("bash");
        command
            .args([
                "-euo",
                "pipefail",
                "-c",
                &format!("{FUNCTIONS}{script}"),
                self.name,
            ])
            .current_dir(workspace::root().join("clients").join(self.name));
        command
    }
}
