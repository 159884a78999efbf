//! Tests the token sources. The token endpoint is on loopback, and AWS is a mock that opens no socket.
use proptest::prelude::*;

use super::*;

fn properties(pairs: &[(&str, &str)]) -> Properties {
    Properties::read(&crate::tests::owned(pairs)).unwrap()
}

fn fetch_token(tokens: &SaslTokens) -> Result<SaslToken, String> {
    let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
    runtime.block_on(tokens.provide()).map_err(|error| error.to_string())
}

#[test]
fn only_aws_classes_select_msk_iam() {
    use crate::connection::sasl::java::{handler, login};
    for (package, is_aws) in [
        ("software.amazon.msk.auth.iam", true),
        ("com.ibm.eventstreams.oauth.client", false),
    ] {
        assert_eq!(
            handler(&format!("{package}.IAMOAuthBearerLoginCallbackHandler")).is_ok(),
            is_aws
        );
        assert_eq!(login(&format!("{package}.IAMLoginModule required;")).is_ok(), is_aws);
    }
}

#[test]
fn a_token_file_is_read_again_and_gets_the_extensions() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let url = format!("file://{}", file.path().display());
    let jaas = "a.OAuthBearerLoginModule required extension_pool='a,b' extension_cluster='c';";
    let tokens = source(&properties(&[(URL, &url), ("sasl.jaas.config", jaas)]), "", None).unwrap();
    let read = |text: &str| {
        std::fs::write(&file, text).unwrap();
        fetch_token(&tokens)
    };
    let opaque = read("opaque\n").unwrap();
    assert!(opaque.value == "opaque" && opaque.expires <= SystemTime::now() + SHORT_LIFETIME);
    assert_eq!(
        opaque.extensions,
        [("pool".into(), "a,b".into()), ("cluster".into(), "c".into())]
    );
    let jwt = format!("h.{}.s", BASE64_URL_SAFE_NO_PAD.encode(r#"{"exp":7}"#));
    assert_eq!(read(&jwt).unwrap().expires, UNIX_EPOCH + Duration::from_secs(7));
    assert!(!read("two canary").unwrap_err().contains("canary"));
}

#[test]
fn incomplete_settings_name_what_is_missing() {
    let oidc = |cause| {
        if cfg!(feature = "oidc") {
            cause
        } else {
            "feature `oidc`"
        }
    };
    let without_iam = (!cfg!(feature = "msk-iam")).then_some(((METHOD, MSK_IAM), "feature `msk-iam`"));
    let cases = [
        ((METHOD, "canary"), "invalid sasl.oauthbearer.method"),
        ((EXTENSIONS, "auth=canary"), "invalid sasl.oauthbearer.extensions"),
        ((URL, "http://127.0.0.1:1"), oidc("client.secret")),
        ((URL, "canary.invalid/token"), oidc("expected an https:")),
    ];
    for (pair, cause) in cases.into_iter().chain(without_iam) {
        let message = source(&properties(&[pair]), "", None).unwrap_err();
        assert!(message.contains(cause) && !message.contains("canary"), "{message}");
    }
}

/// Nothing is sent, because no token is requested.
#[cfg(feature = "oidc")]
#[test]
fn a_plain_token_endpoint_on_another_machine_is_rejected_with_tls() {
    let open = |url, protocol| {
        let client = [
            ("sasl.oauthbearer.client.id", "a"),
            ("sasl.oauthbearer.client.secret", "b"),
        ];
        source(
            &properties(&[(URL, url), ("security.protocol", protocol), client[0], client[1]]),
            "",
            None,
        )
    };
    assert!(
        open("http://login.invalid", "sasl_ssl")
            .unwrap_err()
            .contains("unencrypted")
    );
    assert!(open("http://login.invalid", "SASL_PLAINTEXT").is_ok() && open("http://127.0.0.1:1", "SASL_SSL").is_ok());
}

proptest! {
    #![proptest_config(ProptestConfig {
        failure_persistence: None,
        rng_seed: proptest::test_runner::RngSeed::Fixed(1),
        ..ProptestConfig::with_cases(128)
    })]
    #[test]
    fn arbitrary_text_never_panics_or_ends_a_sasl_field(text in "[a=,.\\\\ \u{1}ä]{0,9}", exp: f64) {
        prop_assert!(extensions(&text).unwrap_or_default().iter().all(|(_, value)| !value.contains('\x01')));
        prop_assert!(token(&text, Some(Duration::MAX)).is_none_or(|token| !token.value.contains('\x01')));
        jwt_expiry(&format!("h.{}.s", BASE64_URL_SAFE_NO_PAD.encode(format!("{{\"exp\":{exp}}}"))));
    }
}

#[cfg(feature = "oidc")]
#[test]
fn token_endpoint_responses_are_classified() {
    use std::io::{Read, Write};
    let exchange = |status: u16, body: &'static str| {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let url = listener.local_addr().unwrap().to_string();
        let server = std::thread::spawn(move || {
            let (mut stream, mut request) = (listener.accept().unwrap().0, String::new());
            while !request.ends_with("\r\n\r\ngrant_type=client_credentials&scope=a%20b%26") {
                assert_eq!((&stream).take(1).read_to_string(&mut request).unwrap(), 1, "{request}");
            }
            write!(
                stream,
                "HTTP/1.1 {status} X\r\nContent-Length: {}\r\n\r\n{body}",
                body.len()
            )
            .unwrap();
            request
        });
        let jaas = "a.OAuthBearerLoginModule required clientId=me clientSecret=canary scope='a b&';";
        let result = fetch_token(&source(&properties(&[(URL, &url), ("sasl.jaas.config", jaas)]), "", None).unwrap());
        assert!(server.join().unwrap().contains("Basic bWU6Y2FuYXJ5\r\n"));
        result
    };
    let token = exchange(200, r#"{"access_token":"t","expires_in":"3600"}"#).unwrap();
    assert!(token.value == "t" && token.expires > SystemTime::now() + 10 * SHORT_LIFETIME);
    for (status, body, is_rejected, cause) in [
        (401, r#"{"error":"invalid_client"}"#, true, "invalid_client"),
        (400, r#"{"error_description":"not canary"}"#, true, "HTTP 400"),
        (503, "", false, "HTTP 503"),
        (200, "<html>", false, "no valid access_token"),
    ] {
        let message = exchange(status, body).unwrap_err();
        assert_eq!(message.starts_with(REJECTED), is_rejected, "{message}");
        assert!(message.contains(cause) && !message.contains("canary"), "{message}");
    }
}

#[cfg(feature = "msk-iam")]
mod iam {
    use bytes::Bytes;
    use reqsign_aws_v4::Credential;
    use reqsign_core::{Context, HttpSend, StaticEnv};
    use ureq::http::{Request, Response};

    use super::{aws_context::System, *};

    /// The signatures come from AWS's `aws-msk-iam-sasl-signer-python` 1.0.2, with its clock set to the same time.
    #[test]
    fn signatures_equal_those_of_the_aws_library() {
        for (session, signature) in [
            (None, "973944385ac91a92901bd8ee051c38e35b9baa0503a257436a52778ab46134c5"),
            (
                Some("made/up+session=~"),
                "bece0536d978a0d86ba79289ab7b81ba986821a569fac44934fb4f096bddadc0",
            ),
        ] {
            let credential = Credential {
                access_key_id: "MADEUPID".into(),
                secret_access_key: "made-up-secret".into(),
                session_token: session.map(Into::into),
                expires_in: None,
            };
            let url = msk::presign(&credential, "eu-west-1", "2025-01-02T03:04:05Z".parse().unwrap()).unwrap();
            assert!(url.starts_with("https://kafka.eu-west-1.amazonaws.com/?Action=kafka-cluster%3AConnect&"));
            assert!(
                url.contains(&format!("&X-Amz-Signature={signature}&User-Agent=")),
                "{url}"
            );
        }
    }

    /// Issues credentials whose key ID is the name of the action.
    #[derive(Debug)]
    struct Sts;

    impl HttpSend for Sts {
        async fn http_send(&self, request: Request<Bytes>) -> reqsign_core::Result<Response<Bytes>> {
            assert_eq!(request.uri().host(), Some("127.0.0.1"));
            let is_web = format!("{request:?}").contains("WebIdentity");
            let action = if is_web {
                "AssumeRoleWithWebIdentity"
            } else {
                "AssumeRole"
            };
            let end = (reqsign_core::time::Timestamp::now() + Duration::from_secs(600)).format_rfc3339_zulu();
            Ok(Response::new(Bytes::from(format!(
                "<{action}Response><{action}Result><Credentials><AccessKeyId>MADEUP{action}</AccessKeyId>\
                 <SecretAccessKey>s</SecretAccessKey><SessionToken>t</SessionToken><Expiration>{end}</Expiration>\
                 </Credentials></{action}Result></{action}Response>"
            ))))
        }
    }

    #[test]
    fn credentials_come_from_the_environment_a_profile_or_a_role() {
        const ROLE: &str = "arn:aws:iam::123456789012:role/shop";
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, "[shop]\naws_access_key_id=PROFILE\naws_secret_access_key=s").unwrap();
        let path = file.path().to_str().unwrap();
        let common = [
            ("AWS_EC2_METADATA_DISABLED", "true"),
            ("AWS_ENDPOINT_URL", "http://127.0.0.1:1"),
            ("AWS_SHARED_CREDENTIALS_FILE", path),
            ("AWS_REGION", "us-east-2"),
        ];
        let keys = [("AWS_ACCESS_KEY_ID", "ENV"), ("AWS_SECRET_ACCESS_KEY", "s")];
        let web = [("AWS_ROLE_ARN", ROLE), ("AWS_WEB_IDENTITY_TOKEN_FILE", path)];
        for (variables, options, expected) in [
            (keys, "", Some(("ENV", 900))),
            (keys, "awsProfileName=shop", Some(("PROFILE", 900))),
            (keys, "awsProfileName=missing", None),
            (web, "awsProfileName=missing", None),
            (keys, &format!("awsRoleArn='{ROLE}'"), Some(("MADEUPAssumeRole", 600))),
            (web, "", Some(("MADEUPAssumeRoleWithWebIdentity", 600))),
        ] {
            let envs = common
                .into_iter()
                .chain(variables)
                .map(|(name, value)| (name.into(), value.into()))
                .collect();
            let context = Context::new().with_env(StaticEnv { home_dir: None, envs });
            let context = context.with_http_send(Sts).with_file_read(System).with_crypto(System);
            let set = properties(&[(
                "sasl.jaas.config",
                &format!("software.amazon.msk.auth.iam.IAMLoginModule required {options};"),
            )]);
            let token =
                fetch_token(&msk::source(&set, "boot-1.c2.kafka-serverless.eu-west-1.amazonaws.com", context).unwrap());
            let Some((id, seconds)) = expected else {
                assert!(token.is_err(), "{variables:?}");
                continue;
            };
            let token = token.unwrap();
            let url = String::from_utf8(BASE64_URL_SAFE_NO_PAD.decode(token.value).unwrap()).unwrap();
            assert!(
                url.contains(&format!("Credential={id}%2F")) && url.contains("%2Feu-west-1%2F"),
                "{url}"
            );
            assert!(token.expires <= SystemTime::now() + Duration::from_secs(seconds));
        }
    }
}
