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
    /// `$OUT`, and may keep tools in `$CACHE`.
    pub(crate) check: &'static str,
    /// Leaves the packages of `$VERSION` in `$OUT`.
    pub(crate) package: Option<&'static str>,
}

pub(crate) const LANGUAGES: [Language; 4] = [
    Language {
        name: "python",
        toolchain: (
            "Python 3.11 with venv and pip",
            "python3 -c 'import ensurepip, pip, sys; assert sys.version_info >= (3, 11)'",
        ),
        check: r#"
            python3 -m venv --clear "$CACHE"
            PATH="$CACHE/bin:$PATH"
            pip install --quiet --no-compile --disable-pip-version-check '.[dev]'
            ruff check --no-cache
            ruff format --check --no-cache
            mypy --cache-dir "$CACHE/mypy"
            pytest --quiet -p no:cacheprovider --junit-xml "$OUT/pytest.xml"
        "#,
        package: Some(
            r#"python3 -m pip wheel --quiet --disable-pip-version-check --no-deps --wheel-dir "$OUT" ."#,
        ),
    },
    Language {
        name: "typescript",
        toolchain: (
            "Node.js 20 with npm",
            "npm --version && node -e 'process.exit(parseInt(process.versions.node) >= 20 ? 0 : 1)'",
        ),
        check: r#"
            npm ci --silent
            npm run --silent lint
            npm run --silent build
            npx tsc --project test
            # The same tools check the console's page.
            console=(../../crates/node-transport/src/console ../../tests/stories/console)
            npx biome lint --error-on-warnings "${console[@]}"
            npx tsc --ignoreConfig --noEmit --allowJs --checkJs --strict --target es2022 --types '' \
                $(find "${console[@]}" -name '*.js')
            node --test --test-reporter spec --test-reporter-destination stdout \
                --test-reporter junit --test-reporter-destination "$OUT/node.xml" test/*.test.js
        "#,
        package: Some(r#"npm ci --silent && npm pack --silent --pack-destination "$OUT" >/dev/null"#),
    },
    Language {
        name: "go",
        toolchain: ("Go 1.26 and npm", "go list -m && npm --version"),
        check: r#"
            gofmt -d . | (! grep .)
            go vet ./...
            # The generated code is checked in, so it must be what the protocol gives today.
            buf=../typescript/node_modules/.bin/buf
            [ -x $buf ] || npm ci --silent --prefix ../typescript
            rm -rf "$CACHE"
            $buf generate --output "$CACHE"
            diff --recursive --brief "$CACHE/holdfastv1" holdfastv1 &&
                diff --brief ../../proto/holdfast/v1/service_config.json . ||
                { echo 'clients/go is out of date; run `go generate` there'; exit 1; }
        "#,
        package: None,
    },
    // Its build includes `benches/ycsb` and the modules in `integrations/`. The profile `servers`
    // tests the latter in the real Keycloak and Kafka, and in `examples/spring_login`.
    Language {
        name: "java",
        toolchain: (
            "a JDK 17 and Maven",
            "mvn --version && javac --release 17 --version",
        ),
        check: r#"
            shopt -s nullglob
            rm -rf {.,../../integrations,../../benches}/*/target/*-reports
            status=0
            mvn --batch-mode --quiet --activate-profiles servers verify || status=$?
            for report in {.,../../integrations,../../benches}/*/target/*-reports/TEST-*.xml; do cp "$report" "$OUT"; done
            for module in ../../integrations/{kafka,keycloak,spring}/; do
                compgen -G "${module}target/failsafe-reports/TEST-*.xml" >/dev/null ||
                    { echo "no test of $module has run with its server"; status=1; }
            done
            exit $status
        "#,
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
            .args(["-euo", "pipefail", "-c", script])
            .current_dir(workspace::root().join("clients").join(self.name));
        command
    }
}
