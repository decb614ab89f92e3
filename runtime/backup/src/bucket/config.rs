//! The S3 client's configuration, from the standard `AWS_*` environment variables.

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::ensure;
use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey};

/// The variable that allows fetching credentials from the cloud provider.
const CLOUD_CREDENTIALS: &str = "SHARDLOOM_CLOUD_CREDENTIALS";
const KEYS: [&str; 2] = ["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"];
const ENDPOINTS: [&str; 3] = ["AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL", "AWS_ENDPOINT"];

/// The environment variables that are set and not empty.
pub(super) struct S3Environment(BTreeMap<String, String>);

impl S3Environment {
    pub(super) fn from_process() -> S3Environment {
        let variables = std::env::vars_os();
        S3Environment::new(
            variables.filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?))),
        )
    }

    fn new(variables: impl Iterator<Item = (String, String)>) -> S3Environment {
        // A value that comes from a file often ends with a newline.
        let variables = variables.map(|(name, value)| (name, value.trim().to_owned()));
        S3Environment(variables.filter(|(_, value)| !value.is_empty()).collect())
    }

    /// Returns the PEM file with the certificates to trust instead of the system's.
    pub(super) fn ca_bundle(&self) -> Option<&Path> {
        self.0.get("AWS_CA_BUNDLE").map(Path::new)
    }

    /// Fails if there are no keys, unless the operator allows cloud credentials. Without keys,
    /// `object_store` would query the instance metadata service.
    pub(super) fn builder(&self) -> anyhow::Result<AmazonS3Builder> {
        let missing: Vec<&str> = KEYS.into_iter().filter(|name| !self.0.contains_key(*name)).collect();
        ensure!(missing.len() != 1, "{} is not set; set both {}", missing[0], KEYS.join(" and "));
        let opt_in = self.0.get(CLOUD_CREDENTIALS).map(|value| value.to_ascii_lowercase());
        ensure!(
            missing.is_empty() || matches!(opt_in.as_deref(), Some("true" | "1" | "yes" | "on")),
            "no credentials for the bucket: set {}. To use the role of this machine or pod instead, set \
             {CLOUD_CREDENTIALS}=true",
            KEYS.join(" and ")
        );
        let mut builder = AmazonS3Builder::new();
        for (name, value) in self.0.iter().filter(|(name, _)| name.starts_with("AWS_")) {
            if ENDPOINTS.contains(&name.as_str()) {
                let uri = value.parse::<ureq::http::Uri>();
                ensure!(
                    uri.is_ok_and(|uri| matches!(uri.scheme_str(), Some("http" | "https"))),
                    "{name} must be a URL that starts with https:// or http://, but it is {value:?}"
                );
            }
            if let Ok(key) = name.to_ascii_lowercase().parse::<AmazonS3ConfigKey>() {
                builder = builder.with_config(key, value);
            }
        }
        Ok(builder)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Only configures a builder, so no test here can send a request.
    fn builder(variables: &str) -> Result<AmazonS3Builder, String> {
        let pairs = variables.split(' ').filter_map(|pair| pair.split_once('='));
        let environment = S3Environment::new(pairs.map(|(name, value)| (name.into(), value.into())));
        environment.builder().map_err(|error| error.to_string())
    }

    #[test]
    fn requires_keys_or_opt_in() {
        for (variables, expected) in [
            ("", "no credentials"),
            ("AWS_ACCESS_KEY_ID= AWS_SECRET_ACCESS_KEY=", "no credentials"),
            ("SHARDLOOM_CLOUD_CREDENTIALS=false AWS_ROLE_ARN=r", "no credentials"),
            ("SHARDLOOM_CLOUD_CREDENTIALS=true AWS_ACCESS_KEY_ID=k", "AWS_SECRET_ACCESS_KEY is not set"),
        ] {
            let error = builder(variables).unwrap_err();
            assert!(error.contains(expected), "{variables}: {error}");
        }
        builder("SHARDLOOM_CLOUD_CREDENTIALS=True").unwrap();
    }

    #[test]
    fn trims_values_and_checks_endpoint() {
        let keys = "AWS_ACCESS_KEY_ID=k\n AWS_SECRET_ACCESS_KEY=s";
        let valid = builder(&format!("{keys} AWS_ENDPOINT_URL=http://127.0.0.1:9000")).unwrap();
        assert_eq!(valid.get_config_value(&AmazonS3ConfigKey::AccessKeyId).unwrap(), "k");
        assert_eq!(valid.get_config_value(&AmazonS3ConfigKey::Endpoint).unwrap(), "http://127.0.0.1:9000");
        let error = builder(&format!("{keys} AWS_ENDPOINT_URL=127.0.0.1:9000")).unwrap_err();
        assert!(error.contains("must be a URL"), "{error}");
    }
}
