//! Checks for system prerequisites. Installs the missing ones, or prints the command that installs them.
mod apt;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use crate::run::{Result, capture_output, run, succeeds};

/// A system prerequisite.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Need {
    /// A C++ compiler, for RocksDB.
    Compiler,
    /// `make`, for librdkafka.
    Make,
    /// libclang and its headers, for the bindings of RocksDB and librdkafka.
    Libclang,
    /// Headers for the feature `kerberos`.
    Gssapi,
    /// Tools and headers for the features `cmake-build`, `tls` and `gssapi`.
    LibrdkafkaOptions,
    /// Java 25 or newer, for real Kafka.
    Java,
    /// The Java compiler, for the Kafka Streams side of the benchmarks.
    JavaCompiler,
    /// Maven, which downloads Kafka.
    Maven,
    /// SQLite, the reference implementation for rolling features.
    Sqlite,
    /// Python, which installs and runs pyarrow, DuckDB and Polars.
    Python,
    /// Valgrind, which counts instructions.
    Valgrind,
    /// A Chromium-based browser, for the test of the web UI.
    Browser,
    /// MIT Kerberos: the library, its headers and a KDC.
    Kerberos,
    /// The PostgreSQL server and `psql`.
    Postgres,
    /// The connection pooler for PostgreSQL.
    PgBouncer,
    /// The RabbitMQ server.
    RabbitMq,
    /// The Redis server.
    Redis,
    /// The Protobuf compiler, for the Pulsar client.
    Protoc,
}

impl Need {
    fn is_installed(self) -> bool {
        match self {
            Self::Compiler => ["c++", "g++", "clang++"].iter().any(|p| succeeds(p, &["--version"])),
            Self::Make => succeeds("make", &["--version"]),
            Self::Libclang => has_libclang(),
            Self::Gssapi => succeeds("krb5-config", &["--libs", "gssapi"]),
            Self::LibrdkafkaOptions => {
                succeeds("cmake", &["--version"]) && succeeds("pkg-config", &["openssl", "libsasl2", "libcurl"])
            }
            Self::Java => major_version("java").is_some_and(|v| v >= 25),
            Self::JavaCompiler => major_version("javac").is_some_and(|v| v >= 25),
            Self::Maven => succeeds("mvn", &["--version"]),
            Self::Sqlite => succeeds("sqlite3", &["--version"]),
            Self::Python => succeeds("python3", &["-c", "import ensurepip, venv"]),
            Self::Valgrind => succeeds("valgrind", &["--version"]),
            Self::Browser => BROWSERS.iter().any(|name| succeeds(name, &["--version"])),
            Self::Postgres => {
                let versions = children(Path::new("/usr/lib/postgresql"));
                versions.iter().any(|dir| dir.join("bin/initdb").exists()) || succeeds("initdb", &["--version"])
            }
            Self::PgBouncer => Path::new("/usr/sbin/pgbouncer").exists(),
            Self::Redis => succeeds("redis-server", &["--version"]),
            Self::Protoc => succeeds("protoc", &["--version"]),
            Self::RabbitMq => Path::new("/usr/lib/rabbitmq/bin/rabbitmq-server").exists(),
            Self::Kerberos => {
                let servers = ["/usr/sbin/krb5kdc", "/usr/sbin/kadmin.local"];
                succeeds("krb5-config", &["--libs", "gssapi"]) && servers.iter().all(|path| Path::new(path).exists())
            }
        }
    }

    fn name(self) -> &'static str {
        match self {
            Self::Compiler => "a C++ compiler",
            Self::Make => "make",
            Self::Libclang => "libclang with its headers",
            Self::Gssapi => "the GSSAPI headers",
            Self::LibrdkafkaOptions => "CMake and the headers of OpenSSL, Cyrus SASL and curl",
            Self::Java => "Java 25 or newer",
            Self::JavaCompiler => "a JDK 25 or newer",
            Self::Maven => "Maven",
            Self::Sqlite => "SQLite",
            Self::Python => "Python 3 with venv",
            Self::Valgrind => "valgrind",
            Self::Browser => "Chromium",
            Self::Postgres => "PostgreSQL",
            Self::PgBouncer => "PgBouncer",
            Self::Redis => "Redis",
            Self::Protoc => "protoc",
            Self::RabbitMq => "RabbitMQ",
            Self::Kerberos => "MIT Kerberos with its headers and servers",
        }
    }

    fn debian_packages(self) -> &'static str {
        match self {
            Self::Compiler => "g++",
            Self::Make => "make",
            Self::Libclang => "libclang-dev",
            Self::Gssapi => "libkrb5-dev",
            Self::LibrdkafkaOptions => "cmake pkg-config libssl-dev libsasl2-dev libcurl4-openssl-dev",
            Self::Java | Self::JavaCompiler => "openjdk-25-jdk-headless",
            Self::Maven => "maven",
            Self::Sqlite => "sqlite3",
            Self::Python => "python3-venv",
            Self::Valgrind => "valgrind",
            Self::Browser => "chromium",
            Self::Postgres => "postgresql",
            Self::PgBouncer => "pgbouncer",
            Self::Redis => "redis-server",
            Self::Protoc => "protobuf-compiler",
            Self::RabbitMq => "rabbitmq-server",
            Self::Kerberos => "libkrb5-dev krb5-kdc krb5-admin-server",
        }
    }

    /// Returns the command that installs it on macOS, or `None` if the checks that need it run only on Linux.
    fn macos_command(self) -> Option<&'static str> {
        Some(match self {
            Self::Compiler | Self::Make | Self::Libclang | Self::Gssapi => "xcode-select --install",
            Self::LibrdkafkaOptions => "brew install cmake pkgconf openssl cyrus-sasl curl",
            // The formula `openjdk` would not put `java` on the `PATH`.
            Self::Java | Self::JavaCompiler => "brew install --cask temurin@25",
            Self::Maven => "brew install maven",
            Self::Sqlite => "brew install sqlite",
            Self::Python => "brew install python",
            Self::Postgres => "brew install postgresql@17 && brew link --force postgresql@17",
            Self::Redis => "brew install redis",
            Self::Protoc => "brew install protobuf",
            Self::Valgrind | Self::Browser | Self::PgBouncer | Self::RabbitMq | Self::Kerberos => return None,
        })
    }
}

/// The Chromium-based browsers that the test of the web UI looks for.
const BROWSERS: [&str; 3] = ["chromium", "chromium-browser", "google-chrome"];

/// Installs the missing prerequisites, or fails with the command to run.
pub(crate) fn ensure(needs: &[Need]) -> Result {
    let missing = || Vec::from_iter(needs.iter().copied().filter(|need| !need.is_installed()));
    let before = missing();
    if before.is_empty() {
        return Ok(());
    }
    println!("missing: {}", names(&before));
    if cfg!(target_os = "macos") {
        return Err(macos_advice(&before));
    }
    if !succeeds("apt-get", &["--version"]) {
        return Err(format!(
            "install {} with your system's package manager, then try again",
            names(&before)
        ));
    }
    apt::install(&before)?;
    match &missing()[..] {
        [] => Ok(()),
        left => Err(format!("still missing after the installation: {}", names(left))),
    }
}

fn names(needs: &[Need]) -> String {
    Vec::from_iter(needs.iter().map(|need| need.name())).join(", ")
}

fn macos_advice(missing: &[Need]) -> String {
    if let Some(need) = missing.iter().find(|need| need.macos_command().is_none()) {
        return format!("the checks that need {} run only on Linux", need.name());
    }
    let mut commands = Vec::from_iter(missing.iter().filter_map(|need| need.macos_command()));
    commands.dedup();
    format!("run this, then try again:\n  {}", commands.join("\n  "))
}

/// Returns a Java tool's major version, such as `17` for `openjdk version "17.0.15"` or `javac 17.0.15`.
fn major_version(program: &str) -> Option<u32> {
    let output = Command::new(program)
        .arg("-version")
        .stdin(Stdio::null())
        .output()
        .ok()?;
    let text = format!(
        "{}{}",
        String::from_utf8_lossy(&output.stderr),
        String::from_utf8_lossy(&output.stdout)
    );
    parse_major_version(&text)
}

fn parse_major_version(text: &str) -> Option<u32> {
    let words = text.split(|c: char| c.is_whitespace() || c == '"');
    words
        .filter(|w| w.starts_with(|c: char| c.is_ascii_digit()))
        .find_map(|w| w.split('.').next()?.parse().ok())
}

/// Searches the same paths as bindgen. The headers are a separate package that is often missing.
fn has_libclang() -> bool {
    let mut directories: Vec<PathBuf> = std::env::var_os("LIBCLANG_PATH")
        .map(PathBuf::from)
        .into_iter()
        .collect();
    for base in ["/usr/lib", "/usr/lib64", "/usr/local/lib", "/opt"] {
        directories.push(PathBuf::from(base));
        directories.extend(children(Path::new(base)));
    }
    // On macOS: the Command Line Tools or Xcode, whichever is selected.
    if let Ok(selected) = capture_output(Command::new("xcode-select").arg("--print-path")) {
        let toolchains = ["usr", "Toolchains/XcodeDefault.xctoolchain/usr"];
        directories.extend(toolchains.map(|toolchain| Path::new(selected.trim()).join(toolchain)));
    }
    for llvm in directories.clone() {
        directories.push(llvm.join("lib"));
    }
    let library = directories.iter().any(|p| children(p).iter().any(|f| is_libclang(f)));
    let headers = directories.iter().any(|p| {
        let versions = children(&p.join("clang"));
        versions.iter().any(|v| v.join("include/stddef.h").is_file())
    });
    library && headers
}

fn is_libclang(path: &Path) -> bool {
    let name = path.file_name().and_then(|n| n.to_str()).unwrap_or_default();
    path.exists()
        && (matches!(name, "libclang.so" | "libclang.dylib" | "libclang.dll")
            || name.starts_with("libclang.so.")
            || (name.starts_with("libclang-") && name.contains(".so")))
        && !name.contains("cpp")
}

fn children(dir: &Path) -> Vec<PathBuf> {
    fs::read_dir(dir)
        .map(|entries| entries.flatten().map(|e| e.path()).collect())
        .unwrap_or_default()
}

/// Installs the rustup components that the checks need and a minimal toolchain lacks.
pub(crate) fn ensure_rust_components() -> Result {
    for (subcommand, component) in [("fmt", "rustfmt"), ("clippy", "clippy")] {
        if succeeds("cargo", &[subcommand, "--version"]) {
            continue;
        }
        run(Command::new("rustup").args(["component", "add", component]))
            .map_err(|e| format!("{component} is needed: {e}; install it with `rustup component add {component}`"))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn major_version_is_parsed_from_java_output() {
        assert_eq!(
            parse_major_version("openjdk version \"17.0.15\" 2025-04-15\nOpenJDK Runtime"),
            Some(17)
        );
        assert_eq!(parse_major_version("javac 21.0.2\n"), Some(21));
        assert_eq!(parse_major_version("java version \"1.8.0_402\""), Some(1));
        assert_eq!(parse_major_version("command not found"), None);
    }

    #[test]
    fn install_command_lists_each_package_once() {
        let line = apt::install_line(&[Need::Compiler, Need::Make, Need::Libclang]);
        assert_eq!(
            line,
            "apt-get update && apt-get install -y --no-install-recommends g++ make libclang-dev"
        );
    }

    #[test]
    fn macos_gets_each_command_once() {
        assert_eq!(
            macos_advice(&[Need::Compiler, Need::Libclang, Need::Maven]),
            "run this, then try again:\n  xcode-select --install\n  brew install maven"
        );
        assert!(macos_advice(&[Need::Maven, Need::Valgrind]).contains("valgrind run only on Linux"));
    }

    #[test]
    fn libclang_is_detected_by_file_name() {
        let dir = std::env::temp_dir().join(format!("xtask-libclang-{}", std::process::id()));
        fs::create_dir_all(&dir).unwrap();
        let found = |name: &str| {
            let file = dir.join(name);
            fs::write(&file, "").unwrap();
            is_libclang(&file)
        };
        assert!(found("libclang.so") && found("libclang-14.so.14.0.6") && found("libclang.so.1"));
        assert!(found("libclang.dylib") && !found("libclang-cpp.dylib"));
        assert!(!found("libclang-cpp.so.14") && !found("libclangAST.a"));
        fs::remove_dir_all(&dir).unwrap();
    }
}
