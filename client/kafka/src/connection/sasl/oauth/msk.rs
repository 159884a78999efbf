//! Tokens for Amazon MSK with IAM: a presigned URL for the action `kafka-cluster:Connect`, in Base64.
use std::{sync::Arc, time::Duration};

use base64::{Engine, prelude::BASE64_URL_SAFE_NO_PAD};
use reqsign_aws_v4::{
    AssumeRoleCredentialProvider, Credential, DefaultCredentialProvider, EMPTY_STRING_SHA256, RequestSigner,
    StaticCredentialProvider,
};
use reqsign_core::{
    Context, Error, ProvideCredential, ProvideCredentialDyn, Signer,
    crypto::CryptoProvider,
    hash::{hex_hmac_sha256, hex_sha256},
    time::Timestamp,
};

use super::{aws_context::System, http::percent_encode};
use crate::connection::{
    Properties,
    token::{SaslToken, SaslTokens},
};

const LIFETIME: Duration = Duration::from_secs(900);

type Credentials = Arc<dyn ProvideCredentialDyn<Credential = Credential>>;

pub(super) fn source(properties: &Properties, host: &str, context: Context) -> Result<SaslTokens, String> {
    let region = properties
        .non_empty("sasl.aws.region")
        .or(region_from_host(host))
        .map(str::to_owned);
    let region = region
        .or_else(|| context.env_var("AWS_REGION"))
        .or_else(|| context.env_var("AWS_DEFAULT_REGION"))
        .filter(|region| !region.is_empty() && region.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-'))
        .ok_or("IAM authentication needs the cluster's region, such as eu-west-1: set sasl.aws.region or AWS_REGION")?;
    let credentials = credentials(properties, &region, &context)?;
    Ok(SaslTokens::new(move || {
        let token = token(context.clone(), credentials.clone(), region.clone());
        async move { token.await.map_err(|error| format!("AWS IAM: {error}").into()) }
    }))
}

/// Extracts the region from a host that ends in `.kafka.REGION.amazonaws.com` or
/// `.kafka-serverless.REGION.amazonaws.com`.
fn region_from_host(host: &str) -> Option<&str> {
    let mut labels = host.trim_end_matches(".cn").strip_suffix(".amazonaws.com")?.rsplit('.');
    let region = labels.next()?;
    labels.next()?.starts_with("kafka").then_some(region)
}

fn credentials(properties: &Properties, region: &str, context: &Context) -> Result<Credentials, String> {
    let get = |name: &str| properties.non_empty(&format!("sasl.aws.{name}"));
    let base: Credentials = match (get("access.key.id"), get("secret.access.key")) {
        (Some(id), Some(secret)) => Arc::new(match get("session.token") {
            Some(token) => StaticCredentialProvider::new(id, secret).with_session_token(token),
            None => StaticCredentialProvider::new(id, secret),
        }),
        (None, None) => Arc::new(match get("profile") {
            // A misspelled profile must not fall back to the identity of the machine.
            Some(name) => DefaultCredentialProvider::builder()
                .with_profile(name)
                .no_env()
                .no_web_identity()
                .no_ecs()
                .no_imds()
                .build(),
            None => DefaultCredentialProvider::new(),
        }),
        _ => return Err("set both sasl.aws.access.key.id and sasl.aws.secret.access.key, or neither".into()),
    };
    let Some(arn) = get("role.arn") else { return Ok(base) };
    let region = get("sts.region").unwrap_or(region);
    let signer = Signer::new(context.clone(), base, RequestSigner::new("sts", region));
    let mut role = AssumeRoleCredentialProvider::new(arn.into(), signer)
        .with_role_session_name(get("role.session.name").unwrap_or("millstream").into())
        .with_region(region.into())
        .with_regional_sts_endpoint();
    if let Some(id) = get("role.external.id") {
        role = role.with_external_id(id.into());
    }
    Ok(Arc::new(role))
}

async fn token(context: Context, credentials: Credentials, region: String) -> reqsign_core::Result<SaslToken> {
    let credential = credentials.provide_credential(&context).await?.ok_or_else(|| {
        Error::config_invalid("no credentials were found; check the AWS_* variables, the profile or the attached role")
    })?;
    let now = Timestamp::now();
    let expires = credential.expires_in.unwrap_or(now + LIFETIME).min(now + LIFETIME);
    let url = presign(&credential, &region, now)?;
    Ok(SaslToken::new(
        BASE64_URL_SAFE_NO_PAD.encode(url),
        expires.as_system_time(),
    ))
}

/// Presigns the URL with AWS Signature Version 4. `RequestSigner` cannot be used: it presigns with S3's
/// `UNSIGNED-PAYLOAD`, but MSK expects the hash of an empty body.
pub(super) fn presign(credential: &Credential, region: &str, now: Timestamp) -> reqsign_core::Result<String> {
    let (host, time) = (format!("kafka.{region}.amazonaws.com"), now.format_iso8601());
    let scope = format!("{}/{region}/kafka-cluster/aws4_request", now.format_date());
    let session = credential.session_token.as_deref().filter(|token| !token.is_empty());
    // The parameters must be sorted by name.
    let query = format!(
        "Action=kafka-cluster%3AConnect&X-Amz-Algorithm=AWS4-HMAC-SHA256&X-Amz-Credential={}&X-Amz-Date={time}\
         &X-Amz-Expires={}{}&X-Amz-SignedHeaders=host",
        percent_encode(&format!("{}/{scope}", credential.access_key_id)),
        LIFETIME.as_secs(),
        session
            .map(|token| format!("&X-Amz-Security-Token={}", percent_encode(token)))
            .unwrap_or_default(),
    );
    let request = format!("GET\n/\n{query}\nhost:{host}\n\nhost\n{EMPTY_STRING_SHA256}");
    let text = format!(
        "AWS4-HMAC-SHA256\n{time}\n{scope}\n{}",
        hex_sha256(&System, request.as_bytes())?
    );
    let mut key = format!("AWS4{}", credential.secret_access_key).into_bytes();
    for part in scope.split('/') {
        key = System.hmac_sha256(&key, part.as_bytes())?.into();
    }
    let (signature, version) = (
        hex_hmac_sha256(&System, &key, text.as_bytes())?,
        env!("CARGO_PKG_VERSION"),
    );
    Ok(format!(
        "https://{host}/?{query}&X-Amz-Signature={signature}&User-Agent=millstream%2F{version}"
    ))
}
