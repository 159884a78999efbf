//! A Kerberos realm on loopback: a KDC and keytabs for its principals.
use std::env;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use tempfile::TempDir;

use super::config::{Listener, ServerConfig};
use super::error::{Context, HarnessError, Result};
use super::ports::free_ports;
use super::server::Server;

const REALM: &str = "MILLSTREAM.TEST";
const START_LIMIT: Duration = Duration::from_secs(30);

/// A Kerberos realm. Its KDC stops when this value is dropped or the test process exits.
pub struct Realm {
    /// Declared first, so that the KDC stops before its files are deleted.
    _server: Server,
    dir: TempDir,
}

impl Realm {
    /// Creates a realm without principals and starts its KDC.
    ///
    /// # Errors
    /// Fails if MIT Kerberos is missing, or its server does not start.
    pub fn start() -> Result<Self> {
        let dir = TempDir::with_prefix("millstream-realm-").context(|| "creating the realm's directory".to_owned())?;
        let port = free_ports(1)?[0];
        let home = dir.path().display();
        // Disable all DNS lookups.
        let clients = format!(
            "[libdefaults]\n default_realm = {REALM}\n dns_lookup_kdc = false\n dns_lookup_realm = false\n \
             dns_canonicalize_hostname = false\n rdns = false\n udp_preference_limit = 1\n\
             [realms]\n {REALM} = {{\n  kdc = 127.0.0.1:{port}\n }}\n\
             [domain_realm]\n localhost = {REALM}\n"
        );
        let server = format!(
            "[kdcdefaults]\n kdc_listen = 127.0.0.1:{port}\n kdc_tcp_listen = 127.0.0.1:{port}\n\
             [realms]\n {REALM} = {{\n  database_name = {home}/principals\n  key_stash_file = {home}/stash\n }}\n\
             [logging]\n kdc = FILE:{home}/kdc.log\n"
        );
        for (name, text) in [("krb5.conf", clients), ("kdc.conf", server)] {
            fs::write(dir.path().join(name), text).context(|| format!("writing {name}"))?;
        }
        run(tool("kdb5_util", dir.path()).args(["create", "-s", "-P", "only for tests"]))?;
        let mut server = tool("krb5kdc", dir.path());
        let server = server.arg("-n").spawn().map_err(|error| missing("krb5kdc", &error))?;
        let _server = Server::watch_until_ready("the Kerberos server", server, port, START_LIMIT)?;
        Ok(Self { _server, dir })
    }

    /// Returns the value of `KRB5_CONFIG` for clients of this realm.
    pub fn config(&self) -> PathBuf {
        self.dir.path().join("krb5.conf")
    }

    /// Creates a principal and returns the path of its keytab.
    ///
    /// # Errors
    /// Fails if the principal cannot be created.
    pub fn keytab(&self, principal: &str) -> Result<PathBuf> {
        let file = self
            .dir
            .path()
            .join(principal.replace('/', "-"))
            .with_extension("keytab");
        let export_keytab = format!("ktadd -k {} {principal}", file.display());
        for request in [format!("addprinc -randkey {principal}"), export_keytab] {
            run(tool("kadmin.local", self.dir.path()).args(["-q", &request]))?;
        }
        Ok(file)
    }

    /// Adds a GSSAPI listener for this realm to the first broker, at `localhost:port`.
    ///
    /// # Errors
    /// Fails if the broker's principal cannot be created.
    pub fn secure(&self, config: ServerConfig, port: u16) -> Result<ServerConfig> {
        let keytab = self.keytab("kafka/localhost")?;
        let login = format!(
            "com.sun.security.auth.module.Krb5LoginModule required useKeyTab=true storeKey=true keyTab=\"{}\" \
             principal=\"kafka/localhost@{REALM}\";",
            keytab.display()
        );
        let listener = Listener {
            broker: 0,
            name: "KERBEROS".to_owned(),
            protocol: "SASL_PLAINTEXT",
            port,
            advertised: format!("localhost:{port}"),
        };
        Ok(config
            .listener(listener)
            .property("listener.name.kerberos.sasl.enabled.mechanisms", "GSSAPI")
            .property("listener.name.kerberos.gssapi.sasl.jaas.config", login)
            .property("listener.name.kerberos.sasl.kerberos.service.name", "kafka")
            .jvm_option(format!("-Djava.security.krb5.conf={}", self.config().display())))
    }
}

/// Returns a command for an MIT Kerberos tool. These are usually installed outside an ordinary user's `PATH`.
fn tool(name: &str, dir: &Path) -> Command {
    let search_path = env::var_os("PATH").unwrap_or_default();
    let places = env::split_paths(&search_path).chain(["/usr/sbin".into(), "/usr/local/sbin".into()]);
    let found = places.map(|place| place.join(name)).find(|path| path.is_file());
    let mut command = Command::new(found.unwrap_or_else(|| name.into()));
    command
        .env("KRB5_CONFIG", dir.join("krb5.conf"))
        .env("KRB5_KDC_PROFILE", dir.join("kdc.conf"))
        .stdin(Stdio::null())
        .stdout(Stdio::null());
    command
}

fn run(command: &mut Command) -> Result<()> {
    let name = command.get_program().to_string_lossy().into_owned();
    let out = command.output().map_err(|error| missing(&name, &error))?;
    if out.status.success() {
        return Ok(());
    }
    let reason = String::from_utf8_lossy(&out.stderr).trim().to_owned();
    Err(HarnessError::Server {
        server: "the Kerberos realm",
        reason: format!("{name}: {reason}"),
    })
}

fn missing(program: &str, error: &std::io::Error) -> HarnessError {
    HarnessError::Missing(format!("MIT Kerberos is needed for this test: {program}: {error}"))
}
