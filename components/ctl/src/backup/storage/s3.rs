//! The client of a bucket. Only this file sees credentials. A flag goes before S3's variable, and that before the general one.

use std::{env, ffi::OsStr, path::PathBuf, sync::Arc, time::Duration};

use clap::{
    Arg, Command,
    builder::{BoolishValueParser, StringValueParser, TypedValueParser},
    parser::ValueSource,
};
use object_store::{
    Certificate, ObjectStore, RetryConfig,
    aws::{AmazonS3Builder, AmazonS3ConfigKey},
    path::Path,
    prefix::PrefixStore,
};

use super::{retry::Connector, shell_word, signature::Signer};
use crate::{Code, Failure, Result};

/// The variables with the key's id, the key, and the token of a session.
const SECRET_VARIABLES: [&str; 3] = ["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_SESSION_TOKEN"];

/// The variables with the address of the server. The first one that is set wins.
const ENDPOINT_VARIABLES: [&str; 3] = ["AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL", "AWS_ENDPOINT"];

/// The variables, beside `AWS_SSE_…`, that say what a bucket requires of a request.
const BUCKET_VARIABLES: [&str; 4] = [
    "AWS_SERVER_SIDE_ENCRYPTION",
    "AWS_CHECKSUM_ALGORITHM",
    "AWS_VIRTUAL_HOSTED_STYLE_REQUEST",
    "AWS_REQUEST_PAYER",
];

/// The flags of a bucket.
#[derive(Debug, clap::Args)]
pub(super) struct Flags {
    /// The address of an S3 server that is not Amazon's, with `https://` or `http://`. Default: `AWS_ENDPOINT_URL_S3`, or else the
    /// general variable.
    #[arg(long, value_name = "URL", env = "AWS_ENDPOINT_URL", hide_env_values = true, value_parser = OnlyTyped, help_heading = "S3")]
    s3_endpoint: Option<String>,
    /// The region of the bucket. Default: `AWS_DEFAULT_REGION`, or else `us-east-1`.
    #[arg(long, value_name = "NAME", env = "AWS_REGION", help_heading = "S3")]
    s3_region: Option<String>,
    /// The certificates to trust, in PEM. Default: `AWS_CA_BUNDLE`, or else those of the system.
    #[arg(long, value_name = "FILE", help_heading = "S3")]
    s3_ca_file: Option<PathBuf>,
    /// The time limit for retrying a failed request.
    #[arg(long, value_name = "DURATION", default_value = "10min", value_parser = input::duration, help_heading = "S3")]
    s3_retry_for: Duration,
    /// Get credentials from the cloud's metadata service, using the role of this machine or pod.
    #[arg(long, env = "SHEAF_INSTANCE_ROLE", value_parser = BoolishValueParser::new(), help_heading = "S3")]
    instance_role: bool,
}

/// The parser of a flag with several variables. clap knows one of them, and would put it ahead of the others.
#[derive(Clone)]
struct OnlyTyped;

impl Flags {
    /// Returns the objects below `rest`, the text behind `s3://`.
    pub(super) fn bucket(&self, rest: &str) -> Result<Box<dyn ObjectStore>> {
        let endpoint = self
            .s3_endpoint
            .as_deref()
            .and_then(filled)
            .or_else(|| ENDPOINT_VARIABLES.into_iter().find_map(variable));
        let (bucket, prefix) = rest.split_once('/').unwrap_or((rest, ""));
        // These errors quote nothing, for the text may be a secret.
        if bucket.contains(':')
            || rest.contains(['@', '?'])
            || endpoint.as_ref().is_some_and(|url| url.contains(['@', '?']))
        {
            return Err(usage(
                "an address of S3 has neither credentials nor parameters, and a bucket has no port",
            )
            .hint(
                "put keys into AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, and a server into --s3-endpoint",
            ));
        }
        if bucket.is_empty()
            || !bucket.chars().all(|letter| letter.is_ascii_alphanumeric() || "._-".contains(letter))
        {
            return Err(usage("s3:// is not followed by the name of a bucket"));
        }
        let prefix = Path::parse(prefix).map_err(|error| usage("the prefix is malformed").because(&error))?;
        let region = self.s3_region.as_deref().and_then(filled).or_else(|| variable("AWS_DEFAULT_REGION"));
        let signer =
            Signer { region: region.unwrap_or_else(|| "us-east-1".to_owned()), credentials: Arc::default() };
        let mut builder = self
            .environment()?
            .with_bucket_name(bucket)
            .with_region(&signer.region)
            .with_disable_bulk_delete(true)
            .with_retry(RetryConfig { max_retries: 0, ..RetryConfig::default() });
        let mut has_tls = true;
        if let Some(url) = endpoint {
            let parsed =
                reqwest::Url::parse(&url).ok().filter(|url| ["http", "https"].contains(&url.scheme()));
            let parsed = parsed.ok_or_else(|| {
                usage(
                    "--s3-endpoint, or its variable, is not an address that begins with https:// or http://",
                )
            })?;
            let is_plain = parsed.scheme() == "http";
            builder = builder
                .with_config(AmazonS3ConfigKey::S3Endpoint, parsed.as_str().trim_end_matches('/'))
                .with_allow_http(is_plain);
            has_tls = !is_plain || self.instance_role;
        }
        let roots = if has_tls { self.roots()? } else { Some(Vec::new()) };
        builder = builder.with_http_connector(Connector {
            roots,
            retry_time: self.s3_retry_for,
            signer: signer.clone(),
        });
        // It fails only if the process has a provider already.
        #[expect(deprecated, reason = "it lacks a post-quantum key exchange: see decision 0035")]
        drop(rustls::crypto::ring::default_provider().install_default());
        let store = builder.build().map_err(|error| {
            // The library's error has the value, but not its variable.
            let names = Vec::from_iter(BUCKET_VARIABLES.into_iter().filter(|name| variable(name).is_some()));
            let with = if names.is_empty() { String::new() } else { format!(" with {}", names.join(", ")) };
            usage(&format!("could not set up the S3 client{with}")).because(&error).without(&secrets())
        })?;
        signer.credentials.get_or_init(|| Arc::clone(store.credentials()));
        Ok(Box::new(PrefixStore::new(store, prefix)))
    }

    /// Returns the flags that lead another command to the same server.
    pub(super) fn words(&self) -> String {
        let ca_file = self.s3_ca_file.as_ref().and_then(|path| path.to_str());
        let flags = [
            ("endpoint", self.s3_endpoint.as_deref()),
            ("region", self.s3_region.as_deref()),
            ("ca-file", ca_file),
        ];
        let words = flags
            .into_iter()
            .filter_map(|(name, value)| Some(format!(" --s3-{name} {}", shell_word(&filled(value?)?))));
        words.chain(self.instance_role.then(|| " --instance-role".to_owned())).collect()
    }

    /// Returns a builder with AWS's variables. Without keys the library would ask the metadata address by itself.
    fn environment(&self) -> Result<AmazonS3Builder> {
        let is_malformed = |name: &&str| {
            variable(name).is_some_and(|text| !text.bytes().all(|byte| byte.is_ascii_graphic()))
        };
        if let Some(name) = SECRET_VARIABLES.into_iter().find(is_malformed) {
            return Err(usage(&format!("{name} has a character that is not valid in S3 credentials")));
        }
        if !self.instance_role && SECRET_VARIABLES[..2].iter().any(|name| variable(name).is_none()) {
            return Err(usage("there are no credentials for S3").hint(
                "set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or in a cloud pass --instance-role or set SHEAF_INSTANCE_ROLE=true. Profiles are not \
                 read: `aws configure export-credentials --format env` prints their keys",
            ));
        }
        // The library's other variables, which may be set for other programs, change the form of requests.
        let is_heeded = |name: &str| {
            SECRET_VARIABLES.contains(&name)
                || name.starts_with("AWS_SSE_")
                || BUCKET_VARIABLES.contains(&name)
        };
        // The library's own reader would take an empty variable for a value.
        let names = env::vars_os()
            .filter_map(|(name, _)| name.into_string().ok())
            .filter(|name| if self.instance_role { name.starts_with("AWS_") } else { is_heeded(name) });
        let known = names.filter_map(|name| Some((name.to_lowercase().parse().ok()?, variable(&name)?)));
        Ok(known.fold(AmazonS3Builder::new(), |builder, (key, value)| builder.with_config(key, value)))
    }

    fn roots(&self) -> Result<Option<Vec<Certificate>>> {
        let Some(path) = self.s3_ca_file.clone().or_else(|| variable("AWS_CA_BUNDLE").map(PathBuf::from))
        else {
            return Ok(None);
        };
        let unusable = || usage(&format!("could not read certificates in PEM from {}", path.display()));
        let pem = net::read_pem(&path).map_err(|error| unusable().because(&error))?;
        let roots = Certificate::from_pem_bundle(pem.as_bytes());
        Some(roots.map_err(|error| unusable().because(&error))?)
            .filter(|roots| !roots.is_empty())
            .map(Some)
            .ok_or_else(unusable)
    }
}

impl TypedValueParser for OnlyTyped {
    type Value = String;

    fn parse_ref(&self, command: &Command, arg: Option<&Arg>, value: &OsStr) -> clap::error::Result<String> {
        StringValueParser::new().parse_ref(command, arg, value)
    }

    fn parse_ref_(
        &self,
        command: &Command,
        arg: Option<&Arg>,
        value: &OsStr,
        source: ValueSource,
    ) -> clap::error::Result<String> {
        if source == ValueSource::CommandLine {
            self.parse_ref(command, arg, value)
        } else {
            Ok(String::new())
        }
    }
}

/// Returns the texts that no error may show.
pub(super) fn secrets() -> Vec<String> {
    SECRET_VARIABLES.into_iter().chain(["AWS_SSE_CUSTOMER_KEY_BASE64"]).filter_map(variable).collect()
}

fn variable(name: &str) -> Option<String> {
    filled(&env::var(name).ok()?)
}

fn filled(text: &str) -> Option<String> {
    Some(text.trim().to_owned()).filter(|text| !text.is_empty())
}

fn usage(text: &str) -> Failure {
    Failure::new(Code::Usage, text)
}
