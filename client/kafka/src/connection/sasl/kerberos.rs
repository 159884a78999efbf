//! Kerberos: SASL GSSAPI (RFC 4752). The system's Kerberos library finds and renews tickets, as for every other program.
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

use super::{Mechanism, missing, say, unexpected};
use crate::connection::Connection;

/// For whom tickets are asked, and whose they are.
#[derive(Clone)]
pub(in crate::connection) struct Kerberos {
    /// The first part of the brokers' principals.
    pub(in crate::connection) service: String,
    /// None: the one of the default ticket cache.
    pub(in crate::connection) principal: Option<String>,
}

const TICKET: &str = "the ticket: its principal may be unknown there";
/// Both sides may protect what follows by Kerberos; this is the bit for leaving it as it is, which is what Kafka speaks.
const UNPROTECTED: u8 = 1;

/// Gives the last answer, as for every other mechanism.
pub(super) async fn authenticate(
    connection: &mut Connection,
    mechanism: &Mechanism,
    kerberos: &Kerberos,
) -> Result<SaslAuthenticateResponse> {
    let (asked, host) = (kerberos.clone(), connection.host().to_owned());
    let mut context = system(kerberos, connection.host(), move || asked.context(&host)).await?;
    let mut heard = None;
    let offer = loop {
        let (word, is_complete);
        (context, word, is_complete) = system(kerberos, connection.host(), move || {
            let word = context.step(heard.as_deref(), None)?;
            // Nothing left to say, but it is our turn.
            let word = word.map_or_else(Bytes::new, |word| Bytes::copy_from_slice(&word));
            let is_complete = context.is_complete();
            Ok((context, word, is_complete))
        })
        .await?;
        let answer = say(connection, mechanism, word, TICKET).await?;
        if is_complete {
            break answer.auth_bytes;
        }
        heard = Some(answer.auth_bytes);
    };
    let (offered, choice) = system(kerberos, connection.host(), move || {
        let offered = context.unwrap(&offer)?.first().copied();
        // Without protection there is no largest message.
        Ok((offered, context.wrap(false, &[UNPROTECTED, 0, 0, 0])?))
    })
    .await?;
    if offered.is_none_or(|layers| layers & UNPROTECTED == 0) {
        let what = "a demand to encrypt by Kerberos (sasl.qop); SASL_SSL encrypts";
        return Err(unexpected(connection.address(), what));
    }
    say(connection, mechanism, Bytes::copy_from_slice(&choice), TICKET).await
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

/// Asks the system's library on a thread that may wait: it reads files and talks to the realm's servers.
///
/// What it says is worth another attempt: tickets are renewed, and servers come back.
async fn system<T: Send + 'static>(
    kerberos: &Kerberos,
    host: &str,
    ask: impl FnOnce() -> std::result::Result<T, Error> + Send + 'static,
) -> Result<T> {
    // The library keeps the text of an error for the thread that has met it.
    let answer = tokio::task::spawn_blocking(move || ask().map_err(|error| error.to_string())).await;
    let answer = answer.unwrap_or_else(|ended| Err(ended.to_string()));
    answer.map_err(|why| {
        let service = &kerberos.service;
        missing(format!(
            "no Kerberos ticket for {service}/{host}: {}; get one with kinit, or name a keytab in KRB5_CLIENT_KTNAME",
            why.trim_end()
        ))
    })
}
