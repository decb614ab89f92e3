//! `shardloom node --sample` and `--check`: prints a sample configuration, and validates a configuration.

use anyhow::{Context, bail};
use serde::Serialize;
use serde_json::json;
use shardloom::config::{Limits, NodeConfig, Timings};
use shardloom_cli::output::Output;
use shardloom_node::node::discovery::read_secret;
use shardloom_transport::https::HttpsAcceptor;

/// Every section except the limits and timings.
const SAMPLE: &str = include_str!("sample.toml");

/// Returns a configuration file with every setting and its default.
pub(super) fn sample() -> anyhow::Result<String> {
    Ok(format!(
        "{SAMPLE}{}\n{}",
        defaults("limits", &Limits::default())?,
        defaults("timings", &Timings::default())?
    ))
}

/// Formats a section with its settings commented out.
fn defaults(section: &str, settings: &impl Serialize) -> anyhow::Result<String> {
    let lines = toml::to_string(settings)?;
    Ok(format!("[{section}]\n{}", lines.lines().map(|line| format!("#{line}\n")).collect::<String>()))
}

/// Checks every startup requirement that can be checked without starting the node, and prints what the node
/// would do. Fails with the error that the node would exit with.
pub(super) fn check(config: &NodeConfig, output: &Output) -> anyhow::Result<()> {
    let data = &config.data;
    let is_new = match std::fs::metadata(data) {
        Ok(metadata) if !metadata.is_dir() => bail!("--data {} is not a directory", data.display()),
        Ok(_) => std::fs::read_dir(data).with_context(|| data.display().to_string())?.next().is_none(),
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => true,
        Err(error) => return Err(error).context(data.display().to_string()),
    };
    if let Some((certificate, key)) = config.listen.https() {
        HttpsAcceptor::from_pem_files(certificate, key)?;
    }
    if let Some(find) = &config.find {
        read_secret(&find.secret_file)?;
    }
    let startup_mode = match (is_new, &config.find, &config.bootstrap, &config.join) {
        (false, ..) => "starts from existing data",
        (true, Some(_), ..) => "discovers other nodes, then forms or joins a cluster",
        (true, _, Some(_), _) => "creates a new cluster",
        (true, _, _, Some(_)) => "joins a cluster",
        (true, None, None, None) => bail!(
            "{} has no node data yet: use --bootstrap to create a cluster, --find to form one with other \
             machines, or --join to join one",
            data.display()
        ),
    };
    let scheme = if config.listen.https().is_some() { "https" } else { "http" };
    let (http, peer, gossip) = (config.http_address(), config.peer_address(), config.gossip_address());
    let summary =
        json!({ "data": data, "start": startup_mode, "http": http, "peer": peer, "gossip": gossip });
    output.print(&summary, || {
        format!(
            "the configuration is valid\ndata    {}: {startup_mode}\nhttp    {scheme}://{http}\npeer    \
             {peer}\ngossip  {gossip}",
            data.display()
        )
    })
}

#[cfg(test)]
mod tests {
    use toml::{Table, Value};

    use shardloom::config::{Bootstrap, DiscoveryConfig, Join};

    use super::*;

    /// Returns the sample with its settings uncommented, and with `startup_section` as the only startup
    /// section.
    fn uncommented(startup_section: &str) -> String {
        let mut section = String::new();
        let mut text = String::new();
        for line in sample().unwrap().lines() {
            let bare_line =
                line.strip_prefix('#').filter(|bare_line| !bare_line.starts_with(' ')).unwrap_or(line);
            if bare_line.starts_with('[') {
                section = bare_line.to_owned();
            }
            let is_other =
                ["[find]", "[bootstrap]", "[join]"].contains(&&*section) && section != startup_section;
            if !line.starts_with("# ") && !is_other {
                text.push_str(&format!("{bare_line}\n"));
            }
        }
        text
    }

    #[test]
    fn sample_is_valid_when_uncommented() {
        let config: NodeConfig = toml::from_str(&sample().unwrap()).unwrap();
        assert_eq!(config, NodeConfig::new("/var/lib/shardloom"));
        for startup_section in ["[find]", "[bootstrap]", "[join]"] {
            let config: NodeConfig = toml::from_str(&uncommented(startup_section)).unwrap();
            config.validate().unwrap();
            assert_eq!((config.limits, config.timings), (Limits::default(), Timings::default()));
        }
    }

    #[test]
    fn sample_lists_every_setting() {
        let mut full_config = NodeConfig::new("d");
        full_config.name = Some("n".into());
        let text = || Some("a:1".to_owned());
        (full_config.advertise.http, full_config.advertise.peer, full_config.advertise.gossip) =
            (text(), text(), text());
        full_config.traces.collector = text();
        (full_config.listen.http_cert, full_config.listen.http_key) = (Some("c".into()), Some("k".into()));
        full_config.bootstrap = Some(Bootstrap::default());
        full_config.join = Some(Join { addresses: vec!["a:1".into()], token: "t".into() });
        let cluster = Bootstrap::default();
        full_config.find =
            Some(DiscoveryConfig { places: vec!["a".into()], secret_file: "s".into(), expect: 3, cluster });
        let sample = sample().unwrap();
        for (section, settings) in Table::try_from(&full_config).unwrap() {
            let names = match settings {
                Value::Table(settings) => settings.into_iter().map(|(name, _)| name).collect(),
                _ => vec![section],
            };
            for name in names.iter().filter(|name| *name != "cluster") {
                assert!(sample.contains(&format!("{name} = ")), "{name}");
            }
        }
    }
}
