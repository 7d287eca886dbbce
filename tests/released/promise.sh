#!/usr/bin/env bash
# Runs what was written against a release, unchanged, with today's server and today's libraries.
# `cargo xtask test promise` calls it for each release and each part that the release has.
#
# Usage: promise.sh VERSION COMMIT PART
#
# HOLDFAST_BIN is today's program, and HOLDFAST_PREVIOUS_RELEASE that of the release. WORK is a
# directory that is kept between runs.
set -euo pipefail
version=$1 commit=$2 part=$3
root=$(realpath "$(dirname "${BASH_SOURCE[0]}")/../..")
cd "$root"

# Copies these paths of today's tree to $WORK, with those that every library's build needs. Build
# products stay, so that Maven compiles less.
copy_todays() {
    rsync --recursive --links --perms --checksum --delete --relative \
        --exclude target --exclude node_modules --exclude dist proto LICENSE "$@" "$WORK/"
}

# Replaces these paths in $WORK with those of the release. One that it lacks is only removed.
take_released() {
    for path in "$@"; do
        rm -rf "${WORK:?}/$path"
        if git cat-file -e "$commit:$path" 2>/dev/null; then
            git archive "$commit" "$path" | tar --extract --touch --directory "$WORK"
        fi
    done
}

# The node ends with this script, and deletes its data.
start_node() {
    exec 3< <(exec "$HOLDFAST_BIN" test-node </dev/null)
    read -r ready <&3
    HOLDFAST_ENDPOINTS=$(jq --exit-status --raw-output .endpoint <<<"$ready")
    HOLDFAST_ADMIN_ENDPOINTS=$(jq --exit-status --raw-output .admin_endpoint <<<"$ready")
    export HOLDFAST_ENDPOINTS HOLDFAST_ADMIN_ENDPOINTS
}

# Runs a command, whose output must contain the first argument.
prints() {
    local wanted=$1 output
    shift
    output=$("$@")
    [[ $output == *"$wanted"* ]] || { echo "\`$*\` lacks $wanted: $output" >&2; exit 1; }
}

# The release's program contains its Rust client and its generated code.
part_command() {
    local old=$HOLDFAST_PREVIOUS_RELEASE
    start_node
    prints ada "$old" account create --id ada --email Ada@example.com
    prints Lovelace "$old" account update ada --display-name Lovelace
    prints Lovelace "$old" account get ada
    prints Lovelace "$old" account lookup email ada@EXAMPLE.com
    local status=0
    "$old" account create --email ada@example.com 2>"$WORK/refusal" || status=$?
    [ $status != 0 ]
    prints IDENTIFIER_UNAVAILABLE cat "$WORK/refusal"
    prints ada "$old" account list
    "$old" account delete ada --reason left >/dev/null
    prints PENDING_DELETION "$HOLDFAST_BIN" account get ada --output json
    "$old" cluster status >/dev/null
}

# The lint `unreachable_pub` makes sure that only public items are declared `pub`. A macro adds a
# function for each RPC.
public_names() {
    {
        git grep -h --only-matching --extended-regexp \
            '^ *pub ((async |const )?fn|struct|enum|trait|type|const|mod) \w+|^ *pub \w+:' \
            "$@" -- crates/client/src | sed -E 's/^ *pub (async |const )?fn/fn/; s/^ *pub //'
        git grep -h --only-matching --extended-regexp '^ *rpc \w+' "$@" -- proto/holdfast/v1 |
            sed -E 's/^ *rpc (.)/fn \l\1/; s/[A-Z]/_\l&/g'
    } | sort -u
}

part_rust() {
    local released lost example built
    released=$(public_names "$commit")
    lost=$(comm -23 - <(public_names) <<<"$released")
    [ -z "$lost" ] || { echo "the Rust client has lost: $lost" >&2; exit 1; }
    example=$(git ls-tree -r --name-only "$commit" | grep 'examples/rust/sign_up.rs$') || return 0
    take_released "$example"
    # A package of its own would compile all dependencies again. So would these variables of xtask.
    unset "${!CARGO_PKG_@}" "${!CARGO_MANIFEST_@}"
    built=$(cargo build --quiet --workspace --bin holdfast --message-format json)
    # Cargo keeps each library in a directory of its own.
    jq --raw-output '.target.name as $name | .filenames[]? | "-Ldependency=\(sub("/[^/]*$"; ""))",
        "--extern=\({ holdfast_client: "holdfast_client", madsim_tokio: "tokio" }[$name] // empty)=\(.)"' \
        <<<"$built" | sort -u >"$WORK/libraries"
    rustc --edition 2024 "@$WORK/libraries" -o "$WORK/sign_up" "$WORK/$example"
    start_node
    "$WORK/sign_up" "$HOLDFAST_ENDPOINTS" ada@example.com
    prints ada@example.com "$HOLDFAST_BIN" account lookup email ada@example.com
}

# The release's defaults come first, as with `helm upgrade --reuse-values`.
part_chart() {
    local defaults=cluster/helm/holdfast/values.yaml values=tests/stories/kubernetes/values.yaml
    take_released "$defaults" "$values"
    prints 'kind: StatefulSet' helm template accounts cluster/helm/holdfast \
        --values "$WORK/$defaults" --values "$WORK/$values"
}

part_python() {
    local chosen=()
    copy_todays clients/python
    take_released clients/python/tests
    cd "$WORK/clients/python"
    if [ "$version" = 0.3.0 ]; then
        # These tests use two private names, which have moved.
        sed -i -e 's/import _new_request_id/import new_request_id as _new_request_id/' \
            -e 's/^    _gather,/    _turns as _gather,/' tests/test_client.py
        # This test counts which methods the library calls. It has used `Batch` since 0.4.0.
        chosen=(-k 'not test_concurrent_calls_share_batches')
    fi
    [ -x "$WORK/venv/bin/pip" ] || python3 -m venv "$WORK/venv"
    "$WORK/venv/bin/pip" install --quiet --disable-pip-version-check --constraint constraints.txt '.[dev]'
    "$WORK/venv/bin/pytest" --quiet -p no:cacheprovider "${chosen[@]}"
}

part_typescript() {
    local chosen=()
    # This test counts which methods the library calls. It has used `Batch` since 0.4.0.
    [ "$version" != 0.3.0 ] || chosen=(--test-skip-pattern '^concurrent calls share batches')
    copy_todays clients/typescript
    take_released clients/typescript/test
    cd "$WORK/clients/typescript"
    npm ci --silent
    npm run --silent build
    node --test "${chosen[@]}" --test-reporter spec test/*.test.js
}

# Some tests use package-private names, which no application can. The tests of a package-private
# class do not run, and need not compile.
adapt_java_tests() {
    local spring=integrations/spring/src/test/java/dev/holdfast/spring
    local keycloak=integrations/keycloak/src/test/java/dev/holdfast/keycloak
    rm -f $spring/SessionCodecTest.java
    # Since 0.7.0, a ban ends the session, where it only paused it.
    sed -i '/refresh).body()/s/User disabled/Session not active/' $keycloak/KeycloakIT.java
    case $version in
    0.6.0)
        sed -i 's/new SessionCollections(client, properties),/& () -> new PresentAuthorities(PresentAuthorities.EVERYBODY),/' \
            $spring/StoredLoginsTest.java
        ;;
    0.5.0)
        sed -i -e 's/HoldfastSessionAutoConfiguration\(.WithoutBootsModule\)/SessionFilters\1/' \
            -e 's/HoldfastUser.passwordOf(holdfast, id)/holdfast.logins().findById(id).get().password().get()/' \
            $spring/{Starter,OwnBeans}Test.java
        ;;
    0.4.0)
        local provider='AccountsProvider provider(Holdfast client, AccountAuthorities roles, Duration time) {
            return new AccountsProvider(new PasswordLogins(client, roles, new HoldfastProperties.Security(true, time)),
                new OwnChecks(new org.springframework.beans.factory.support.DefaultListableBeanFactory())); }'
        sed -i -e 's/new PasswordLogins(/provider(/' -e "s/^  String realm() {/${provider//$'\n'/}&/" \
            -e 's/holdfast, properties, Duration/new SessionOwners(holdfast, properties, null, name -> false), Duration/' \
            $spring/{WithNode,LoginsTest,SessionsTest}.java
        # Since 0.5.0, a principal that is no account has a session, and a deleted guest account
        # always gives the error that 0.4.0 gave only after a restart.
        local kept='var other = sessions.createSession(); save(other, \1); assertNotNull(sessions.findById(other.getId()));'
        sed -i -z -e 's/assertThrows([^;]*\(new TestingAuthenticationToken("nobody", "")\)[^;]*;/'"$kept/" \
            -e 's/HoldfastException.Conflict.class/IllegalStateException.class/' $spring/SessionsTest.java
        ;;
    0.3.0)
        # The story with Keycloak needs only the first constant.
        sed -i '/BCRYPT = /{s/$/ }/;q}' $keycloak/SecretsTest.java
        # Its click can miss, because leaving a field may show a message that moves the button.
        sed -i 's/\(browser.findElement(.*type=submit.*)\).click()/browser.executeScript("setTimeout(() => arguments[0].click())", \1)/' \
            $keycloak/KeycloakIT.java
        # Since 0.4.0, only the code of the chosen app counts, and enabling a banned user is refused.
        sed -i -e 's/submit(Map.of("otp", code(secret, 1)))/browser.findElement(By.id("kc-otp-credential-" + (secret.equals(own) ? 0 : 1))).click(); &/' \
            -e 's/\(admin("PUT", .*:grace".*)\);/assertTrue(assertThrows(IllegalStateException.class, () -> \1).getMessage().contains("lifts [fraud]"));/' \
            $keycloak/KeycloakIT.java
        ;;
    esac
}

# The tests of the library, and the release's applications: Spring's sample, a real Keycloak and a
# real Kafka. The sample gets today's version of the starter, which is all that an upgrade changes.
part_java() {
    local today tests=(OneNodeTest ItemsTest EditsTest LoginServiceTest RealmItemsTest MergeCheckTest
        PasswordsTest StarterTest LoginsTest SessionsTest OwnBeansTest SampleIT KeycloakIT KafkaIT)
    copy_todays clients/java integrations benches/ycsb examples
    take_released {clients/java/testing,integrations/{kafka,keycloak,passwords,spring}}/src/test examples/spring_login
    # The tests take commands, settings and examples from these pages.
    take_released docs clients/java/README.md
    cd "$WORK"
    rm -rf {clients/java,integrations}/*/target/{*-reports,test-classes}
    adapt_java_tests
    today=$("$HOLDFAST_BIN" --version | cut -d' ' -f2)
    [ ! -e examples/spring_login ] || sed -i "s|<version>$version<|<version>$today<|" examples/spring_login/pom.xml
    mvn --batch-mode --quiet --file clients/java --projects '!:ycsb' --activate-profiles servers -Dcheckstyle.skip \
        -Dtest="$(printf '%s\n' "${tests[@]}" | grep 'Test$' | paste -sd,)" -Dsurefire.failIfNoSpecifiedTests=false \
        -Dit.test="$(printf '%s\n' "${tests[@]}" | grep 'IT$' | paste -sd,)" -Dfailsafe.failIfNoSpecifiedTests=false \
        verify
    for test in "${tests[@]}"; do
        [ -z "$(find clients/java integrations -name "$test.java")" ] ||
            grep --recursive --no-filename --include "*.$test.txt" 'Tests run: [1-9].*Skipped: 0' clients/java integrations ||
            { echo "$test has not run" >&2; exit 1; }
    done
}

mkdir -p "$WORK"
"part_$part"
