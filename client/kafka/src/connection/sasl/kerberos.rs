//! SASL GSSAPI (Kerberos, RFC 4752). The system's Kerberos library obtains and renews tickets.
use bytes::Bytes;
use kafka_protocol::messages::SaslAuthenticateResponse;
use libgssapi::{
    context::{ClientCtx, CtxFlags, SecurityContext},
    credential::{Cred, CredUsage},
    error::Error,
    name::Name,
    oid::{GSS_MECH_KRB5, GSS_NT_HOSTBASED_SERVICE, GSS_NT_KRB5_PRINCIPAL, OidSet},
};
use millstream_cluster::Result;

use super::{Mechanism, credentials_unavailable, protocol_violation, send_message};
use crate::connection::Connection;

/// The service and client principals.
#[derive(Clone)]
pub(in crate::connection) struct Kerberos {
    /// The service name, which is the first component of the brokers' principals.
    pub(in crate::connection) service: String,
    /// `None` uses the principal of the default ticket cache.
    pub(in crate::connection) principal: Option<String>,
}

const TICKET: &str = "the ticket: its principal may be unknown there";
/// The bit that selects no GSSAPI security layer, which is what Kafka uses.
const NO_SECURITY_LAYER: u8 = 1;

/// Runs the GSSAPI exchange and returns the final response.
pub(super) async fn authenticate(
    connection: &mut Connection,
    mechanism: &Mechanism,
    kerberos: &Kerberos,
) -> Result<SaslAuthenticateResponse> {
    let (principals, host) = (kerberos.clone(), connection.host().to_owned());
    let mut context = call_gssapi(kerberos, connection.host(), move || principals.context(&host)).await?;
    let mut challenge = None;
    let offer = loop {
        let (token, is_complete);
        (context, token, is_complete) = call_gssapi(kerberos, connection.host(), move || {
            let token = context.step(challenge.as_deref(), None)?;
            // The client must send a message even if it has no token.
            let token = token.map_or_else(Bytes::new, |token| Bytes::copy_from_slice(&token));
            let is_complete = context.is_complete();
            Ok((context, token, is_complete))
        })
        .await?;
        let response = send_message(connection, mechanism, token, TICKET).await?;
        if is_complete {
            break response.auth_bytes;
        }
        challenge = Some(response.auth_bytes);
    };
    let (offered, choice) = call_gssapi(kerberos, connection.host(), move || {
        let offered = context.unwrap(&offer)?.first().copied();
        // Without a security layer, the maximum message size is zero.
        Ok((offered, context.wrap(false, &[NO_SECURITY_LAYER, 0, 0, 0])?))
    })
    .await?;
    if offered.is_none_or(|layers| layers & NO_SECURITY_LAYER == 0) {
        let what = "a demand to encrypt by Kerberos (sasl.qop); SASL_SSL encrypts";
        return Err(protocol_violation(connection.address(), what));
    }
    send_message(connection, mechanism, Bytes::copy_from_slice(&choice), TICKET).await
}

impl Kerberos {
    fn context(&self, host: &str) -> std::result::Result<ClientCtx, Error> {
        let broker = format!("{}@{host}", self.service);
        let broker = Name::new(broker.as_bytes(), Some(GSS_NT_HOSTBASED_SERVICE))?;
        let own = match &self.principal {
            Some(principal) => {
                let name = Name::new(principal.as_bytes(), Some(GSS_NT_KRB5_PRINCIPAL))?;
                let kerberos = OidSet::singleton(GSS_MECH_KRB5)?;
                Some(Cred::acquire(Some(&name), None, CredUsage::Initiate, Some(&kerberos))?)
            }
            None => None,
        };
        let wanted = CtxFlags::GSS_C_MUTUAL_FLAG | CtxFlags::GSS_C_INTEG_FLAG;
        Ok(ClientCtx::new(own, broker, wanted, Some(GSS_MECH_KRB5)))
    }
}

/// Calls the Kerberos library on a blocking thread, because it reads files and contacts the KDC.
///
/// Its errors are retriable: a ticket may be renewed, or the KDC may recover.
async fn call_gssapi<T: Send + 'static>(
    kerberos: &Kerberos,
    host: &str,
    call: impl FnOnce() -> std::result::Result<T, Error> + Send + 'static,
) -> Result<T> {
    // Format the error here, because the library keeps error text in thread-local storage.
    let response = tokio::task::spawn_blocking(move || call().map_err(|error| error.to_string())).await;
    let response = response.unwrap_or_else(|ended| Err(ended.to_string()));
    response.map_err(|why| {
        let service = &kerberos.service;
        credentials_unavailable(format!(
            "no Kerberos ticket for {service}/{host}: {}; get one with kinit, or name a keytab in KRB5_CLIENT_KTNAME",
            why.trim_end()
        ))
    })
}
