//! Translates Java's login modules and callback handler classes into client properties.
use super::{
    jaas::Login,
    oauth::{EXTENSIONS, METHOD, MSK_IAM, URL},
};
use crate::connection::table::TOKENS;

type Pairs = Vec<(String, String)>;

const KERBEROS: [(&str, &str); 3] = [
    ("principal", "sasl.kerberos.principal"),
    ("keyTab", "sasl.kerberos.keytab"),
    ("serviceName", "sasl.kerberos.service.name"),
];
/// The JAAS options of Apache Kafka, Strimzi (`oauth.*`) and AWS, as `(space-separated synonyms, client property)`.
const TOKEN_OPTIONS: [(&str, &str); 17] = [
    ("clientId oauth.client.id", "sasl.oauthbearer.client.id"),
    ("clientSecret oauth.client.secret", "sasl.oauthbearer.client.secret"),
    ("scope oauth.scope", "sasl.oauthbearer.scope"),
    ("oauth.audience", "sasl.oauthbearer.audience"),
    ("oauth.client.credentials.grant.type", "sasl.oauthbearer.grant.type"),
    ("oauth.token.endpoint.uri", URL),
    (
        "ssl.truststore.location oauth.ssl.truststore.location",
        "https.ca.location",
    ),
    (
        "ssl.truststore.password oauth.ssl.truststore.password",
        "https.ca.password",
    ),
    (
        "ssl.truststore.certificates oauth.ssl.truststore.certificates",
        "https.ca.pem",
    ),
    ("awsProfileName", "sasl.aws.profile"),
    ("awsRoleArn", "sasl.aws.role.arn"),
    ("awsRoleSessionName", "sasl.aws.role.session.name"),
    ("awsRoleExternalId", "sasl.aws.role.external.id"),
    ("awsStsRegion", "sasl.aws.sts.region"),
    ("awsRoleAccessKeyId", "sasl.aws.access.key.id"),
    ("awsRoleSecretAccessKey", "sasl.aws.secret.access.key"),
    ("awsRoleSessionToken", "sasl.aws.session.token"),
];
/// JAAS options that are ignored, because they affect neither the identity nor security.
const IGNORED_OPTIONS: &str = "ssl.truststore.type oauth.ssl.truststore.type oauth.username.claim oauth.access.token.is.jwt \
    oauth.connect.timeout.seconds oauth.read.timeout.seconds oauth.http.retries oauth.http.retry.pause.millis \
    oauth.enable.metrics oauth.max.token.expiry.seconds awsDebugCreds awsMaxRetries awsMaxBackOffTimeMs";

fn pair(name: &str, value: &str) -> (String, String) {
    (name.into(), value.into())
}

/// Translates `sasl.mechanism`. `AWS_MSK_IAM` becomes `OAUTHBEARER`, which Amazon MSK accepts on the same port.
pub(crate) fn mechanism(name: &str) -> Pairs {
    match name.trim().eq_ignore_ascii_case(MSK_IAM) {
        true => vec![pair("sasl.mechanism", "OAUTHBEARER"), pair(METHOD, MSK_IAM)],
        false => vec![pair("sasl.mechanism", name)],
    }
}

/// Returns whether the class is in AWS's package. Other vendors use the same class names, and their brokers must not
/// receive a token signed with AWS credentials.
fn is_aws_class(class: &str) -> bool {
    class.contains("software.amazon.msk.")
}

/// Translates the class of a callback handler or token retriever.
pub(crate) fn handler(class: &str) -> Result<Pairs, String> {
    match class.trim().rsplit('.').next().unwrap_or_default() {
        "OAuthBearerLoginCallbackHandler"
        | "JaasClientOauthLoginCallbackHandler"
        | "DefaultJwtRetriever"
        | "ClientCredentialsJwtRetriever"
        | "FileJwtRetriever" => Ok(vec![pair(METHOD, "oidc")]),
        "IAMClientCallbackHandler" | "IAMOAuthBearerLoginCallbackHandler" if is_aws_class(class) => {
            Ok(vec![pair(METHOD, MSK_IAM)])
        }
        "GcpLoginCallbackHandler" => Err(format!(
            "use Google's settings for clients other than Java: its local auth server in {URL}"
        )),
        _ => Err(format!("use {TOKENS}")),
    }
}

/// Translates `sasl.jaas.config`.
pub(crate) fn login(jaas: &str) -> Result<Pairs, String> {
    let login = Login::parse(jaas)?;
    match login.module.as_str() {
        "PlainLoginModule" | "ScramLoginModule" => {
            if login
                .option("tokenauth")
                .is_some_and(|on| on.eq_ignore_ascii_case("true"))
            {
                return Err("delegation tokens (tokenauth) are not supported".into());
            }
            match (login.option("username"), login.option("password")) {
                (Some(user), Some(password)) => Ok(vec![pair("sasl.username", user), pair("sasl.password", password)]),
                _ => Err("username or password is missing in it".into()),
            }
        }
        "OAuthBearerLoginModule" => token_options(&login),
        "IAMLoginModule" if is_aws_class(jaas) => Ok([token_options(&login)?, vec![pair(METHOD, MSK_IAM)]].concat()),
        // The Kerberos library finds its tickets without `useTicketCache` and similar options.
        "Krb5LoginModule" => Ok(KERBEROS
            .into_iter()
            .filter_map(|(option, own)| Some(pair(own, login.option(option)?)))
            .collect()),
        _ => Err(
            "its login module is not known; expected PlainLoginModule, ScramLoginModule, \
                  OAuthBearerLoginModule, IAMLoginModule or Krb5LoginModule"
                .into(),
        ),
    }
}

fn token_options(login: &Login) -> Result<Pairs, String> {
    let (mut pairs, mut extensions) = (Vec::new(), Vec::new());
    for (number, (option, value)) in (1..).zip(&login.options) {
        let is_in = |names: &str| names.split_whitespace().any(|name| name == option);
        if let Some((_, property)) = TOKEN_OPTIONS.iter().find(|(names, _)| is_in(names)) {
            pairs.push(pair(property, value));
        } else if let Some(name) = option
            .strip_prefix("extension_")
            .or(option.strip_prefix("oauth.sasl.extension."))
        {
            extensions.push(format!("{name}={}", value.replace(',', "\\,")));
        } else if option == "oauth.access.token.location" {
            pairs.push(pair(URL, &format!("file:{value}")));
        } else if is_in(IGNORED_OPTIONS) {
            // Add a dummy property that no client reads. `warn_of_unused` then warns that the option has no effect.
            pairs.push(pair(&format!("sasl.jaas.config option {option}"), value));
        } else {
            // Omit the option's name, which could be part of an unquoted secret.
            return Err(format!(
                "its option number {number} is not supported; remove it, or use {TOKENS}"
            ));
        }
    }
    if !extensions.is_empty() {
        pairs.push(pair(EXTENSIONS, &extensions.join(",")));
    }
    Ok(pairs)
}
