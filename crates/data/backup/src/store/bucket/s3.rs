//! A bucket of S3, or of a service with its interface.

use object_store::aws::{AmazonS3Builder, Checksum};

use super::{Clients, Settings, Versioning, no_retries};

/// With none of these variables, the credentials are those of the machine's role.
const CREDENTIAL_VARS: [&str; 5] = [
    "ACCESS_KEY_ID",
    "WEB_IDENTITY_TOKEN_FILE",
    "CONTAINER_CREDENTIALS_RELATIVE_URI",
    "CONTAINER_CREDENTIALS_FULL_URI",
    "SKIP_SIGNATURE",
];
/// Variables with which Amazon's tools find credentials in files. object_store reads no such files.
const PROFILE_VARS: [&str; 3] = ["PROFILE", "DEFAULT_PROFILE", "SHARED_CREDENTIALS_FILE"];

pub(super) fn connect(url: &str, settings: &Settings<'_>) -> Result<Clients, String> {
    let uses_machine_role = !CREDENTIAL_VARS.iter().any(|name| settings.has(name));
    if uses_machine_role && let Some(name) = PROFILE_VARS.iter().find(|name| settings.has(name)) {
        return Err(format!(
            "AWS_{name} is set, but Holdfast reads no profiles; set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, as \
             `aws configure export-credentials --format env` prints them, or unset it to use the machine's role"
        ));
    }
    // object_store would ignore incomplete credentials, and use the machine's role instead.
    let mut named = CREDENTIAL_VARS.iter().filter(|name| settings.has(name));
    if named.all(|name| *name == "CONTAINER_CREDENTIALS_FULL_URI")
        && !uses_machine_role
        && !settings.has("CONTAINER_AUTHORIZATION_TOKEN_FILE")
    {
        return Err(
            "AWS_CONTAINER_CREDENTIALS_FULL_URI works only with AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE"
                .into(),
        );
    }
    let endpoints = ["ENDPOINT_URL_S3", "ENDPOINT_URL", "ENDPOINT"];
    let mut builder = AmazonS3Builder::new()
        .with_url(url)
        .with_retry(no_retries())
        .with_client_options(settings.client_options(&endpoints, settings.has("ACCESS_KEY_ID"))?);
    for (key, value) in settings.config_pairs() {
        builder = builder.with_config(key, value);
    }
    let basic = builder.clone().with_disable_bulk_delete(true);
    // A bucket with Object Lock refuses uploads without a checksum.
    if !settings.has("CHECKSUM_ALGORITHM") {
        builder = builder.with_checksum_algorithm(Checksum::SHA256);
    }
    Ok(Clients {
        client: settings.client_from_build_result(builder.build())?,
        basic_client: Some(settings.client_from_build_result(basic.build())?),
        versions: Versioning::Reported,
        credentials_hint: match uses_machine_role {
            true => {
                "; AWS_ACCESS_KEY_ID is not set, so the machine's role is used (~/.aws/credentials is not read)"
            }
            false => "",
        },
    })
}

#[cfg(test)]
mod tests {
    use super::super::open;

    fn refusal(more: &[(&str, &str)]) -> Option<String> {
        let usual = [
            ("AWS_ENDPOINT_URL", "http://127.0.0.1:9"),
            ("AWS_ALLOW_HTTP", "true"),
            ("AWS_ACCESS_KEY_ID", "made-up"),
            ("AWS_SECRET_ACCESS_KEY", "made-up"),
        ];
        let pairs = usual.iter().chain(more);
        let variables = pairs.map(|(name, value)| (name.to_string(), value.to_string()));
        open("s3://bucket/prefix", &variables.collect()).err()
    }

    #[test]
    fn a_setting_that_cannot_work_is_refused_by_name() {
        assert_eq!(refusal(&[]), None);
        assert_eq!(refusal(&[("AWS_PROFILE", "other")]), None, "the keys come first");
        for (variables, words) in [
            (&[("AWS_ALLOW_HTTP", "")][..], "set AWS_ALLOW_HTTP=true"),
            (&[("AWS_ALLOW_HTTP", "false")], "set AWS_ALLOW_HTTP=true"),
            (
                &[("AWS_ENDPOINT_URL", "127.0.0.1:9")],
                "AWS_ENDPOINT_URL is not a URL",
            ),
            (
                &[("AWS_CA_BUNDLE", "/no/such/file")],
                "AWS_CA_BUNDLE: /no/such/file",
            ),
            (&[("AWS_CA_BUNDLE", "/dev/null")], "has no certificates"),
            (
                &[("AWS_ACCESS_KEY_ID", ""), ("AWS_PROFILE", "other")],
                "AWS_PROFILE is set",
            ),
            (
                &[
                    ("AWS_ACCESS_KEY_ID", ""),
                    ("AWS_CONTAINER_CREDENTIALS_FULL_URI", "http://127.0.0.1:9"),
                ],
                "only with AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE",
            ),
        ] {
            let refusal = refusal(variables).unwrap();
            assert!(refusal.contains(words), "{refusal}");
        }
    }
}
