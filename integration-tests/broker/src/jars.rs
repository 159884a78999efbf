//! Downloads broker jars from Maven Central into a cache directory.
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use super::error::{Context, HarnessError, Result};
use super::version::{KAFKA_VERSION, Version};

/// The logging backend of Kafka's own distribution. Without it a broker does not log why it stopped.
const LOG4J_VERSION: &str = "2.25.4";
/// The version of `slf4j-simple`, the logging backend for brokers before 4.0, which do not support log4j 2.
const SLF4J_VERSION: &str = "1.7.36";

/// The last version of Apicurio Registry that Maven Central provides as a standalone program.
const REGISTRY_VERSION: &str = "2.3.1.Final";

/// A marker file, written last so that an interrupted download is not mistaken for a complete one.
const COMPLETE_MARKER: &str = "complete";

/// Returns `${XDG_CACHE_HOME:-~/.cache}/millstream`.
pub fn cache_dir() -> Result<PathBuf> {
    let base = match std::env::var_os("XDG_CACHE_HOME").filter(|v| !v.is_empty()) {
        Some(dir) => PathBuf::from(dir),
        None => {
            let missing = || HarnessError::Missing("neither XDG_CACHE_HOME nor HOME is set".to_owned());
            PathBuf::from(std::env::var_os("HOME").ok_or_else(missing)?).join(".cache")
        }
    };
    Ok(base.join("millstream"))
}

/// Returns the directory with the jars of the default Kafka version. The first call downloads them with Maven.
pub fn kafka_libs() -> Result<PathBuf> {
    kafka_libs_of(Version::default())
}

/// Like [`kafka_libs`], for the given version.
pub fn kafka_libs_of(version: Version) -> Result<PathBuf> {
    let text = version.to_string();
    let mut wanted = vec![(KAFKA, "kafka_2.13", text.as_str())];
    if version.has_log4j_2() {
        wanted.push((KAFKA, "kafka-tools", &text));
        wanted.push(("org.apache.logging.log4j", "log4j-slf4j-impl", LOG4J_VERSION));
        return libs(&format!("kafka-{version}-log4j-{LOG4J_VERSION}"), &wanted);
    }
    wanted.push(SLF4J);
    libs(&format!("kafka-{version}-slf4j-{SLF4J_VERSION}"), &wanted)
}

/// Returns the directory with the jars of the Kafka Streams version that tests compare with.
pub fn kafka_streams_libs() -> Result<PathBuf> {
    let wanted = [(KAFKA, "kafka-streams", KAFKA_VERSION), SLF4J];
    libs(&format!("kafka-streams-{KAFKA_VERSION}"), &wanted)
}

/// Returns the directory with the jars of Spring for Apache Kafka.
pub fn spring_kafka_libs() -> Result<PathBuf> {
    const VERSION: &str = "3.3.10";
    let wanted = [("org.springframework.kafka", "spring-kafka", VERSION), SLF4J];
    libs(&format!("spring-kafka-{VERSION}"), &wanted)
}

pub(crate) fn registry_libs() -> Result<PathBuf> {
    once(&format!("apicurio-registry-{REGISTRY_VERSION}"), |dir| {
        let artifact = format!("io.apicurio:apicurio-registry-app:{REGISTRY_VERSION}:tar.gz:all");
        let mut maven = Command::new("mvn");
        maven.args(["dependency:unpack", &format!("-Dartifact={artifact}")]);
        run(maven, dir)
    })
}

/// Maven coordinates: group ID, artifact ID and version.
type Artifact<'a> = (&'a str, &'a str, &'a str);

const KAFKA: &str = "org.apache.kafka";
const SLF4J: Artifact<'static> = ("org.slf4j", "slf4j-simple", SLF4J_VERSION);

/// Returns the cache directory `name`, which holds the artifacts and their dependencies.
pub(crate) fn libs(name: &str, wanted: &[Artifact<'_>]) -> Result<PathBuf> {
    once(name, |dir| download(wanted, dir))
}

/// Returns the cache directory `name`. On a miss, calls `fetch(dir)`, which must download the files to `dir/libs`.
pub(crate) fn once(name: &str, fetch: impl Fn(&Path) -> Result<()>) -> Result<PathBuf> {
    let cache = cache_dir()?;
    let target = cache.join(name);
    if target.join(COMPLETE_MARKER).is_file() {
        return Ok(target);
    }
    fs::create_dir_all(&cache).context(|| format!("creating {}", cache.display()))?;
    // Test processes may race here. Each downloads into its own directory, and the first rename wins.
    let scratch = tempfile::TempDir::with_prefix_in("kafka-download-", &cache)
        .context(|| format!("creating a directory in {}", cache.display()))?;
    eprintln!("downloading {name} from Maven Central (once)");
    fetch(scratch.path())?;
    fs::write(scratch.path().join("libs").join(COMPLETE_MARKER), "").context(|| "marking the download".to_owned())?;
    match fs::rename(scratch.path().join("libs"), &target) {
        Ok(()) => Ok(target),
        Err(_) if target.join(COMPLETE_MARKER).is_file() => Ok(target),
        moved => moved
            .context(|| format!("moving the jars to {}", target.display()))
            .map(|()| target),
    }
}

pub(crate) fn download(wanted: &[Artifact<'_>], dir: &Path) -> Result<()> {
    download_pinned(wanted, &[], dir)
}

/// Downloads the artifacts to `dir/libs`. `pins` are BOMs, which set the versions of transitive dependencies.
pub(crate) fn download_pinned(wanted: &[Artifact<'_>], pins: &[Artifact<'_>], dir: &Path) -> Result<()> {
    let list = |artifacts: &[Artifact<'_>], more: &str| {
        let dependencies = artifacts.iter().map(|(group, artifact, version)| {
            format!(
                "<dependency><groupId>{group}</groupId><artifactId>{artifact}</artifactId><version>{version}</version>{more}</dependency>"
            )
        });
        format!("<dependencies>{}</dependencies>", dependencies.collect::<String>())
    };
    let pom = format!(
        "<project xmlns=\"http://maven.apache.org/POM/4.0.0\"><modelVersion>4.0.0</modelVersion>\
         <groupId>millstream</groupId><artifactId>test-broker</artifactId><version>1</version>\
         <dependencyManagement>{}</dependencyManagement>{}</project>",
        list(pins, "<type>pom</type><scope>import</scope>"),
        list(wanted, ""),
    );
    fs::write(dir.join("pom.xml"), pom).context(|| "writing pom.xml".to_owned())?;
    let mut maven = Command::new("mvn");
    maven.arg("dependency:copy-dependencies");
    run(maven, dir)
}

fn run(mut maven: Command, dir: &Path) -> Result<()> {
    let output = maven
        .args(["--batch-mode", "--quiet", "-DoutputDirectory=libs"])
        .current_dir(dir)
        .stdin(Stdio::null())
        .output()
        .map_err(|e| HarnessError::Missing(format!("Maven is needed for tests against real Kafka: mvn: {e}")))?;
    if !output.status.success() {
        let text = String::from_utf8_lossy(&output.stdout);
        let skipped = text.lines().count().saturating_sub(20);
        let tail: String = text.lines().skip(skipped).flat_map(|line| [line, "\n"]).collect();
        return Err(HarnessError::Missing(format!(
            "a download with Maven has failed:\n{tail}"
        )));
    }
    Ok(())
}
